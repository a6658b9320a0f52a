#!/usr/bin/python

# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
module: blixard_vm_import
short_description: Import a virtual machine from an archive into a Blixard cluster
version_added: "0.9.0"
description:
  - Creates a VM from an archive written by M(blixard.core.blixard_vm_export) or C(blixard vm
    export), unless a VM with that name exists. Use M(blixard.core.blixard_vm) to manage the VM
    afterwards.
  - The disk is added to the cluster as an image. The network interfaces get new MAC addresses.
  - The archive can also be an OVA. In that case, additional disks become volumes, interfaces keep
    their MAC addresses unless another VM uses them, and differences from the original machine are
    reported as warnings.
  - The archive may be compressed with gzip, xz, zstd or bzip2, or be a zip archive.
options:
  name:
    description: Name of the new VM.
    type: str
    required: true
  path:
    description: Path of the archive, on the host that calls the API (see O(transport)).
    type: path
    required: true
  root_disk:
    description:
      - The disk of an OVA that becomes the root disk, given by its ID in the OVF or by its file
        name.
      - The default is the boot disk.
    type: str
attributes:
  check_mode:
    support: partial
    details: Checks that the file is readable, but does not validate its content.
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
- name: Create a second VM from the archive
  blixard.core.blixard_vm_import:
    name: web2
    path: web1.tar
"""

RETURN = r"""
vm:
  description: >-
    The VM, with the keys of RV(blixard.core.blixard_vm#module:vm). Null if the VM does not exist.
  type: dict
  returned: success
msg:
  description: A short summary.
  type: str
  returned: always
  sample: vm web2 created
error:
  description: Details of the error, with the keys of RV(blixard.core.blixard_vm#module:error).
  type: dict
  returned: failure
"""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.blixard.core.plugins.module_utils._argspec import VM_IMPORT
from ansible_collections.blixard.core.plugins.module_utils._vm_import import import_vm
from ansible_collections.blixard.core.plugins.module_utils._module import run_and_exit


def main() -> None:
    module = AnsibleModule(supports_check_mode=True, **VM_IMPORT)
    run_and_exit(module, import_vm, module.check_mode)


if __name__ == "__main__":
    main()
