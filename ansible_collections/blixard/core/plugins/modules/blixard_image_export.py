#!/usr/bin/python

# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
module: blixard_image_export
short_description: Export an image of a Blixard cluster to a file
version_added: "0.9.0"
description:
  - Writes the image to a sparse file in its stored format, unless the file already has that
    content.
options:
  name:
    description: Name of the image.
    type: str
    required: true
  version:
    description: Version of the image. The default is the newest version.
    type: str
attributes:
  check_mode:
    support: full
  diff_mode:
    support: full
  action:
    support: full
extends_documentation_fragment:
  - blixard.core.attributes
  - blixard.core.connection
  - blixard.core.export_file
author:
  - Blixard contributors (!UNKNOWN)
seealso:
  - module: blixard.core.blixard_image
"""

EXAMPLES = r"""
- name: Export an image to a file
  blixard.core.blixard_image_export:
    name: debian
    dest: debian.qcow2
"""

RETURN = r"""
dest:
  description: Path of the file.
  type: str
  returned: success, unless check mode cannot compare
size:
  description: Size of the file in bytes.
  type: int
  returned: success, unless check mode cannot compare
sha256:
  description: SHA-256 checksum of the file.
  type: str
  returned: success, unless check mode cannot compare
image:
  description: The image, with the keys of RV(blixard.core.blixard_image#module:image).
  type: dict
  returned: success, if the image was looked up
msg:
  description: A short summary.
  type: str
  returned: always
  sample: debian.qcow2 on node1 created
error:
  description: Details of the error, with the keys of RV(blixard.core.blixard_vm#module:error).
  type: dict
  returned: failure
"""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.blixard.core.plugins.module_utils._argspec import IMAGE_EXPORT
from ansible_collections.blixard.core.plugins.module_utils._exports import export_image
from ansible_collections.blixard.core.plugins.module_utils._module import run_and_exit


def main() -> None:
    module = AnsibleModule(supports_check_mode=True, **IMAGE_EXPORT)
    run_and_exit(module, export_image, module.check_mode)


if __name__ == "__main__":
    main()
