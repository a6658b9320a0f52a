#!/usr/bin/python

# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
module: blixard_deleted_vm
short_description: Undelete or purge a deleted Blixard VM
version_added: "0.14.0"
description:
  - Brings back a VM that was deleted while M(blixard.core.blixard_vm_retention) was turned on, or removes it
    permanently.
options:
  name:
    description: Name that the VM had when it was deleted.
    type: str
    required: true
  state:
    description:
      - V(undeleted) turns the deleted VM into a stopped VM. Warnings name the addresses, ports and volumes that the
        VM does not get back. Nothing changes if the VM is already undeleted. The task fails if the VM was purged,
        even if a new VM has its name.
      - V(purged) permanently removes the deleted VM. An existing VM with the same name is not affected.
    type: str
    choices: [undeleted, purged]
    required: true
  uuid:
    description: UUID of the VM. Required if several deleted VMs have the name.
    type: str
  tenant:
    description: Consider only the VMs of this tenant.
    type: str
  new_name:
    description: Name of the undeleted VM, if it is not to be O(name).
    type: str
  without_nics:
    description:
      - Undelete the VM without its network interfaces, and without the security groups that no longer exist.
      - Otherwise, the task fails if a network or a security group of the VM no longer exists.
    type: bool
    default: false
  wait:
    description: Wait until the node has defined the undeleted VM.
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
seealso:
  - module: blixard.core.blixard_deleted_vm_info
"""

EXAMPLES = r"""
- name: Undelete a VM
  blixard.core.blixard_deleted_vm:
    name: web1
    state: undeleted

- name: Free the space of a deleted VM
  blixard.core.blixard_deleted_vm:
    name: web2
    state: purged
"""

RETURN = r"""
vm:
  description: The VM, with the keys of RV(blixard.core.blixard_vm#module:vm).
  type: dict
  returned: success, with O(state=undeleted)
diff:
  description: The state before and after the task.
  type: dict
  returned: success
msg:
  description: A short summary.
  type: str
  returned: always
  sample: web1 undeleted
error:
  description: Details of the error, with the keys of RV(blixard.core.blixard_vm#module:error).
  type: dict
  returned: failure
"""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.blixard.core.plugins.module_utils._argspec import DELETED_VM
from ansible_collections.blixard.core.plugins.module_utils._module import run_and_exit
from ansible_collections.blixard.core.plugins.module_utils._deleted_vms import ensure


def main() -> None:
    module = AnsibleModule(supports_check_mode=True, **DELETED_VM)
    run_and_exit(module, ensure, module.check_mode)


if __name__ == "__main__":
    main()
