#!/usr/bin/python

# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
module: blixard_vm_import
short_description: Make a virtual machine of an archive in a Blixard cluster
version_added: "0.9.0"
description:
  - Makes a VM of an archive that M(blixard.core.blixard_vm_export) or C(blixard vm export) wrote, unless a VM has the
    name. From then on M(blixard.core.blixard_vm) manages it.
  - Its disk becomes an image of the cluster. Its network cards get new MAC addresses.
  - The archive may be an OVA too. Then further disks become volumes, cards keep MAC addresses that no VM has, and what
    differs from the machine comes as warnings.
  - The archive may be compressed with gzip, xz, zstd or bzip2, or be a zip archive.
options:
  name:
    description: Name of the new VM.
    type: str
    required: true
  path:
    description: The archive, on the machine where the call is made, see O(transport).
    type: path
    required: true
  root_disk:
    description:
      - The disk of an OVA that becomes the root disk, given by its ID in the OVF or by its file name.
      - By default that is the disk that the machine boots from.
    type: str
attributes:
  check_mode:
    support: partial
    details: Checks that the file can be read, not what is in it.
  diff_mode:
    support: full
  action:
    support: full
extends_documentation_fragment:
  - blixard.core.attributes
  - blixard.core.connection
  - blixard.core.copied_vm
author:
  - Blixard contributors (!UNKNOWN)
seealso:
  - module: blixard.core.blixard_vm_export
  - module: blixard.core.blixard_vm_adopt
"""

EXAMPLES = r"""
- name: Make a second VM of the archive
  blixard.core.blixard_vm_import:
    name: web2
    path: web1.tar
"""

RETURN = r"""
vm:
  description: The VM, with the keys of RV(blixard.core.blixard_vm#module:vm). Null while there is none.
  type: dict
  returned: success
msg:
  description: A short summary.
  type: str
  returned: always
  sample: vm web2 created
error:
  description: The error, with the keys of RV(blixard.core.blixard_vm#module:error).
  type: dict
  returned: failure
"""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.blixard.core.plugins.module_utils._argspec import VM_IMPORT
from ansible_collections.blixard.core.plugins.module_utils._arrivals import import_vm
from ansible_collections.blixard.core.plugins.module_utils._module import finish


def main() -> None:
    module = AnsibleModule(supports_check_mode=True, **VM_IMPORT)
    finish(module, import_vm, module.check_mode)


if __name__ == "__main__":
    main()
