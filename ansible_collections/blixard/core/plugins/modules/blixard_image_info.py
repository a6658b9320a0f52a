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
    description: Only images with this name. The list is empty if there is none.
    type: str
  version:
    description: Only images of this version.
    type: str
  catalog:
    description: Also return all entries of the image catalogue.
    type: bool
    default: false
    version_added: "0.17.0"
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
catalog:
  description: The images that can be pulled by name.
  returned: when O(catalog=true)
  type: list
  elements: dict
  version_added: "0.17.0"
  sample:
    - name: web
      version: "2"
      url: https://images.example.com/web/2/web.qcow2
      checksum: https://images.example.com/web/2/SHA256SUMS
      metadata: {}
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
      is_iso: false
      created_at_ms: 1790000000000
      used_by: 1
msg:
  description: A short summary.
  returned: always
  type: str
  sample: 3 images
error:
  description: Details of the error.
  returned: failure
  type: dict
  contains:
    code:
      description: Error code of the API.
      type: str
      sample: invalid_argument
    message:
      description: Human-readable error message. The wording can change between versions.
      type: str
      sample: "0 is too small: at least 1"
    field:
      description: The request field or option that caused the error.
      type: str
      sample: spec.vcpus
    reason:
      description:
        - Machine-readable cause of the error, such as V(not_ready), V(node_full) or V(fencing_required).
          Use this value in conditions instead of matching the message.
        - The meaning of a value never changes. Later versions add values.
      returned: when the daemon reports a reason
      type: str
      version_added: 0.11.0
    retry_after:
      description: Seconds to wait before a retry, if the API provides a value.
      type: float
    endpoint:
      description: The endpoint that returned the error. Empty if no endpoint was called.
      type: str
      sample: unix:///run/blixard/api.sock
"""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.blixard.core.plugins.module_utils._argspec import IMAGE_INFO
from ansible_collections.blixard.core.plugins.module_utils._image import info
from ansible_collections.blixard.core.plugins.module_utils._module import run_and_exit


def main():
    module = AnsibleModule(supports_check_mode=True, **IMAGE_INFO)
    run_and_exit(module, info)


if __name__ == "__main__":
    main()
