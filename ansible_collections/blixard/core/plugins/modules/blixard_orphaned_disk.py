#!/usr/bin/python

# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
module: blixard_orphaned_disk
short_description: Adopt a disk without a record in a shared Blixard pool
version_added: "0.17.0"
description:
  - Turns a root disk into a stopped VM, or records a volume. No data is copied.
  - If the VM or volume O(name) exists and has lost its disk, the orphaned disk takes that place.
  - The settings apply only to a new VM. Make further settings with M(blixard.core.blixard_vm).
options:
  pool:
    description: Name of a shared pool.
    type: str
    required: true
  uuid:
    description: UUID of the disk, from M(blixard.core.blixard_orphaned_disk_info).
    type: str
    required: true
  name:
    description: Name of the VM or volume.
    type: str
    required: true
  node:
    description: Node that reads the pool and gets the disk.
    type: str
  tenant:
    description: Tenant of the new VM or volume.
    type: str
  vcpus:
    description: Number of virtual CPUs.
    type: int
  memory:
    description: Memory size, in MiB or with a unit, such as V(2GiB).
    type: str
  firmware:
    description: Firmware with which the guest was installed.
    type: str
    choices: [bios, uefi]
  secure_boot:
    description: Whether the guest uses secure boot.
    type: bool
  tpm:
    description: Whether the guest has a TPM.
    type: bool
  wait:
    description: Wait until the node has defined the VM.
    type: bool
    default: true
  wait_timeout:
    description: Seconds to wait before the task fails.
    type: float
    default: 300.0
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
author:
  - Blixard contributors (!UNKNOWN)
"""

EXAMPLES = r"""
- name: Adopt the root disk of a VM
  blixard.core.blixard_orphaned_disk:
    pool: ceph
    uuid: 6f1d0c1e-8a52-4c57-9d0b-3f6a1c2b7e90
    name: db2
    firmware: uefi
"""

RETURN = r"""
vm:
  description: The VM, with the keys of RV(blixard.core.blixard_vm#module:vm).
  type: dict
  returned: success, for a root disk
volume:
  description: The volume, with the keys of RV(blixard.core.blixard_volume#module:volume).
  type: dict
  returned: success, for a volume
diff:
  description: The state before and after the task.
  type: dict
  returned: success
msg:
  description: A short summary.
  type: str
  returned: always
error:
  description: Details of the error, with the keys of RV(blixard.core.blixard_vm#module:error).
  type: dict
  returned: failure
"""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.blixard.core.plugins.module_utils._argspec import ORPHANED_DISK
from ansible_collections.blixard.core.plugins.module_utils._module import run_and_exit
from ansible_collections.blixard.core.plugins.module_utils._lost_disks import adopt


def main() -> None:
    module = AnsibleModule(supports_check_mode=True, **ORPHANED_DISK)
    run_and_exit(module, adopt, module.check_mode)


if __name__ == "__main__":
    main()
