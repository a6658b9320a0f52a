#!/usr/bin/python

# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
module: blixard_operation_info
short_description: List the operations of a Blixard cluster
version_added: "0.8.0"
description:
  - Returns the operations that match all given filters, newest first. Examples of operations are VM
    migrations and node drains.
options:
  id:
    description: Only the operation with this ID.
    type: str
  vm:
    description: Only operations of this VM.
    type: str
  node:
    description: Only operations that have this node as their source or target.
    type: str
  running:
    description: Only operations that have not finished.
    type: bool
    default: false
  with_backups:
    description: Also list backups, restores and restore drills.
    type: bool
    default: false
    version_added: "0.16.0"
  with_offsite:
    description: Also list the runs of off-site copies.
    type: bool
    default: false
    version_added: "0.17.0"
  wait:
    description: Wait until the operations have finished, regardless of their outcome.
    type: bool
    default: false
  wait_timeout:
    description: Seconds to wait before the task fails. The operations continue after a timeout.
    type: float
    default: 604800.0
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
  - module: blixard.core.blixard_node
  - module: blixard.core.blixard_vm_migrate
"""

EXAMPLES = r"""
- name: Start draining node1
  blixard.core.blixard_node:
    name: node1
    state: drained
    wait: false
  register: begun

- name: Wait until the drain has finished
  blixard.core.blixard_operation_info:
    id: "{{ begun.operation.id }}"
    wait: true
  register: drain
  failed_when: drain is failed or drain.operations[0].state != 'completed'

- name: List the running operations
  blixard.core.blixard_operation_info:
    running: true
"""

RETURN = r"""
operations:
  description: The operations.
  returned: success
  type: list
  elements: dict
  contains:
    id:
      description: ID of the operation, for C(blixard operation follow) and C(blixard operation cancel).
      type: str
      sample: 5f0c91aa
    kind:
      description: >-
        V(migrate_vm) for one VM. V(drain_node), V(return_vms) or V(balance_cluster) for several
        VMs. V(backup_vm), V(restore_vm), V(restore_disk) or V(drill_backup) for work on a backup.
        V(offsite_copy) for a run of an off-site copy.
      type: str
      sample: drain_node
    state:
      description: State of the operation. The final states are V(completed), V(failed) and V(cancelled).
      type: str
      sample: completed
    source:
      description: The source node.
      type: str
      sample: node1
    target:
      description: The target node. Empty if each VM has its own target.
      type: str
      sample: ""
    message:
      description: What the operation is waiting for, or why it failed.
      type: str
      sample: ""
    notes:
      description: Side effects of the operation, and the checks that were overridden.
      type: list
      elements: str
      sample: []
    steps:
      description: For an operation on several VMs, the step for each VM, in order.
      type: list
      elements: dict
      sample:
        - name: web1
          way: live
          target: node2
          reason: ""
          state: done
          operation: 5f0c91ab
          bytes: 1288490188
    seconds_left:
      description: Estimated remaining time in seconds, or 0 if unknown.
      type: int
      sample: 0
    name:
      description: Name of the VM. Empty for an operation on several VMs.
      type: str
      sample: web1
    progress:
      description: Progress of the data transfer.
      type: dict
      sample:
        bytes_done: 1288490188
        bytes_total: 1288490188
        bytes_per_second: 0
        downtime_ms: 240
    backup:
      description: ID of the backup that the operation writes or reads, in the store C(store).
      type: str
      sample: 20270131-020000-5f3a9c01
      version_added: "0.16.0"
    part_of:
      description: ID of the parent operation.
      type: str
      sample: 5f0c91a9
    waits_for:
      description: Node without which a migration can neither continue nor end; usually empty. The message names the remedy.
      type: str
      sample: node1
msg:
  description: A short summary.
  returned: always
  type: str
  sample: 2 operations
error:
  description: Details of the error.
  returned: failure
  type: dict
  contains:
    code:
      description: Error code of the API.
      type: str
      sample: failed_precondition
    message:
      description: Human-readable error message. The wording can change between versions.
      type: str
      sample: "operation 5f0c91aa was transferring after 3600 s"
    field:
      description: The request field or option that caused the error.
      type: str
      sample: ""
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
from ansible_collections.blixard.core.plugins.module_utils._argspec import OPERATION_INFO
from ansible_collections.blixard.core.plugins.module_utils._module import run_and_exit
from ansible_collections.blixard.core.plugins.module_utils._operation import info


def main():
    module = AnsibleModule(supports_check_mode=True, **OPERATION_INFO)
    run_and_exit(module, info)


if __name__ == "__main__":
    main()
