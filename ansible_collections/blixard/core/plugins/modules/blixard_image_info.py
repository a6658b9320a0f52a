#!/usr/bin/python

# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
module: blixard_image_info
short_description: List images of a Blixard cluster
version_added: "0.1.0"
description:
  - Returns the images that match all the filters given, in one call.
options:
  name:
    description: Name of an image. No image of that name is an empty list, not an error.
    type: str
  version:
    description: Only images of this version.
    type: str
attributes:
  check_mode:
    support: full
  diff_mode:
    support: none
  action:
    support: full
extends_documentation_fragment:
  - blixard.core.attributes
  - blixard.core.connection
author:
  - Blixard contributors (!UNKNOWN)
seealso:
  - module: blixard.core.blixard_image
"""

EXAMPLES = r"""
- name: List all versions of an image
  blixard.core.blixard_image_info:
    name: debian
  register: debian
"""

RETURN = r"""
images:
  description: The images.
  returned: success
  type: list
  elements: dict
  sample:
    -
      name: tiny-debian
      version: "1"
      sha256: 4be1c0ffee0000000000000000000000000000000000000000000000000000ff
      format: qcow2
      size_bytes: 13200000
      virtual_size_bytes: 268435456
      metadata: {os: debian}
      holders: [demo1]
      damaged_on: []
      created_at_ms: 1790000000000
      used_by: 1
msg:
  description: One line for people.
  returned: always
  type: str
  sample: 3 images
error:
  description: What the API said, when the task failed.
  returned: failure
  type: dict
  contains:
    code:
      description: Error code of the API.
      type: str
      sample: invalid_argument
    message:
      description: One sentence.
      type: str
      sample: "0 is too small: at least 1"
    field:
      description: The field of the request, or the option, that the error is about.
      type: str
      sample: spec.vcpus
    retry_after:
      description: Seconds after which to try again, if the API knows.
      type: float
    endpoint:
      description: Which endpoint said so; empty when none was asked.
      type: str
      sample: unix:///run/blixard/api.sock
"""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.blixard.core.plugins.module_utils._argspec import IMAGE_INFO
from ansible_collections.blixard.core.plugins.module_utils._image import info
from ansible_collections.blixard.core.plugins.module_utils._module import finish


def main():
    module = AnsibleModule(supports_check_mode=True, **IMAGE_INFO)
    finish(module, info)


if __name__ == "__main__":
    main()
