#!/usr/bin/python

# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
module: blixard_vm_recover
short_description: Start a VM of a failed Blixard node from its copy
version_added: "0.10.0"
description:
  - Starts a VM on a node that keeps a copy of it, where its own host is off or has lost its disk.
  - What the guest wrote after that copy was taken is not in it. Whatever the old host still has of the disks is kept
    there until somebody deletes it with C(blixard vm old-disk delete).
  - A VM that was stopped stays stopped.
options:
  name:
    description: Name of the VM. Either this or O(all) is required.
    type: str
  all:
    description: Recover all VMs of O(from_node). A VM that fails stops no other, and fails the task in the end.
    type: bool
    version_added: "0.11.0"
  from_node:
    description: The node that has failed. A VM that is on another one is left alone, so the task can be repeated.
    type: str
    required: true
  node:
    description: The node whose copy is taken. By default the one with the newest.
    type: str
  host_is_off:
    description:
      - Says that the host of O(from_node) is known to be off. If it is not, two copies of the VM run.
      - It is needed where that node does not answer, and not where it answers and has lost the disk.
      - Check mode warns if it is missing, and does not fail.
    type: bool
    default: false
  force:
    description: Override the VM's placement rules, and a cordon of the replica's node.
    type: bool
    default: false
  wait:
    description: Wait until it runs.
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
  - module: blixard.core.blixard_vm
  - module: blixard.core.blixard_vm_migrate
"""

EXAMPLES = r"""
- name: Start every VM of a dead host from its newest replica
  blixard.core.blixard_vm_recover:
    all: true
    from_node: node3
    host_is_off: true
"""

RETURN = r"""
vm:
  description: The VM, with the keys of RV(blixard.core.blixard_vm#module:vm).
  type: dict
  returned: success, with O(name)
vms:
  description: The VMs that were recovered, each as in RV(vm).
  type: list
  elements: dict
  returned: with O(all)
recoveries:
  description: The failover of each of these VMs, with C(name) and the keys of RV(recovery).
  type: list
  elements: dict
  returned: with O(all)
failures:
  description: What went wrong, by the name of each VM that was not recovered.
  type: dict
  returned: with O(all)
recovery:
  description: How the VM came to its node; null where that was no recovery.
  type: dict
  returned: success, with O(name)
  contains:
    source:
      description: The node that it was on.
      type: str
    target:
      description: The node whose copy was taken.
      type: str
    at_ms:
      description: When it was recovered, in milliseconds of Unix time.
      type: int
    copy_at_ms:
      description: When the copy was taken. What the guest wrote later is not in it.
      type: int
    starts:
      description: Whether its guest is to run.
      type: bool
    off_since:
      description: Whether the VM's node confirms that the guest has been off since that copy, so that nothing is lost.
      type: bool
    notes:
      description: What else is not in the copy, and what changes. Each is a warning of the task too.
      type: list
      elements: str
msg:
  description: A short summary.
  type: str
  returned: always
  sample: web1 was recovered on node2, from a copy that was 48 s old
error:
  description: The error, with the keys of RV(blixard.core.blixard_vm#module:error).
  type: dict
  returned: failure
"""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.blixard.core.plugins.module_utils._argspec import VM_RECOVER
from ansible_collections.blixard.core.plugins.module_utils._module import finish
from ansible_collections.blixard.core.plugins.module_utils._recover import ensure


def main() -> None:
    module = AnsibleModule(supports_check_mode=True, **VM_RECOVER)
    finish(module, ensure, module.check_mode)


if __name__ == "__main__":
    main()
