#!/usr/bin/python

# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
module: blixard_vm_export
short_description: Export a virtual machine of a Blixard cluster to an archive
version_added: "0.9.0"
description:
  - Exports a stopped VM to a tar archive that contains its specification and a standalone root
    disk, which does not depend on an image. The archive does not contain user data. It does contain
    the UEFI variables and TPM keys, unencrypted.
  - An existing archive with the same specification and disk is not rewritten. For this comparison
    the node reads the entire disk, even in check mode.
options:
  name:
    description: Name of the VM.
    type: str
    required: true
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
  - module: blixard.core.blixard_vm_import
"""

EXAMPLES = r"""
- name: Stop the VM
  blixard.core.blixard_vm:
    name: web1
    state: stopped

- name: Export the VM
  blixard.core.blixard_vm_export:
    name: web1
    dest: web1.tar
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
disk_sha256:
  description: SHA-256 of the disk in the archive.
  type: str
  returned: success, if the file is an archive
boot_state_sha256:
  description: A SHA-256 checksum over the UEFI variables and the TPM state in the archive.
  type: str
  returned: success, if the archive contains UEFI variables or TPM state
spec:
  description: The specification in the archive.
  type: dict
  returned: success, if the file is an archive
msg:
  description: A short summary.
  type: str
  returned: always
  sample: web1.tar on node1 created
error:
  description: Details of the error, with the keys of RV(blixard.core.blixard_vm#module:error).
  type: dict
  returned: failure
"""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.blixard.core.plugins.module_utils._argspec import VM_EXPORT
from ansible_collections.blixard.core.plugins.module_utils._exports import export_vm
from ansible_collections.blixard.core.plugins.module_utils._module import run_and_exit


def main() -> None:
    module = AnsibleModule(supports_check_mode=True, **VM_EXPORT)
    run_and_exit(module, export_vm, module.check_mode)


if __name__ == "__main__":
    main()
