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
  - Returns the operations that match all the filters given, the newest first. Moves of VMs are
    operations, and so are drains of nodes.
options:
  id:
    description: Id of an operation.
    type: str
  vm:
    description: Only moves of this VM.
    type: str
  node:
    description: Only what comes from this node, or goes there.
    type: str
  running:
    description: Only those that are not over.
    type: bool
    default: false
  wait:
    description: Wait until they are over, whatever their outcome.
    type: bool
    default: false
  wait_timeout:
    description: Seconds to wait for that before the task fails. The operations go on.
    type: float
    default: 3600.0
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
- name: Begin to empty node1
  blixard.core.blixard_node:
    name: node1
    state: drained
    wait: false
  register: begun

- name: Wait until it is over
  blixard.core.blixard_operation_info:
    id: "{{ begun.operation.id }}"
    wait: true
  register: drain
  failed_when: drain is failed or drain.operations[0].state != 'completed'

- name: List what moves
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
      description: What C(blixard operation follow) and C(blixard operation cancel) take.
      type: str
      sample: 5f0c91aa
    kind:
      description: V(migrate_vm), or with several VMs V(drain_node), V(return_vms) or V(balance_cluster).
      type: str
      sample: drain_node
    state:
      description: How far it is. V(completed), V(failed) and V(cancelled) are its ends.
      type: str
      sample: completed
    source:
      description: Node that VMs leave.
      type: str
      sample: node1
    target:
      description: Node that VMs go to; empty where each has its own.
      type: str
      sample: ""
    message:
      description: What it waits for, or why it failed.
      type: str
      sample: ""
    notes:
      description: What follows from it, and what was overridden.
      type: list
      elements: str
      sample: []
    steps:
      description: What becomes of each VM, in this order, where it is about several.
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
      description: Seconds that the rest will take; 0 where that is not known.
      type: int
      sample: 0
    name:
      description: Name of the VM that is moved; empty where it is about several.
      type: str
      sample: web1
    progress:
      description: What was copied, and has to be.
      type: dict
      sample:
        bytes_done: 1288490188
        bytes_total: 1288490188
        bytes_per_second: 0
        downtime_ms: 240
    part_of:
      description: Id of the operation that this one belongs to.
      type: str
      sample: 5f0c91a9
    waits_for:
      description: Node without which a migration can neither continue nor end; usually empty. The message names the remedy.
      type: str
      sample: node1
msg:
  description: One line for people.
  returned: always
  type: str
  sample: 2 operations
error:
  description: What the API said, when the task failed.
  returned: failure
  type: dict
  contains:
    code:
      description: Error code of the API.
      type: str
      sample: failed_precondition
    message:
      description: One sentence.
      type: str
      sample: "operation 5f0c91aa was transferring after 3600 s"
    field:
      description: The field of the request, or the option, that the error is about.
      type: str
      sample: ""
    retry_after:
      description: Seconds after which to try again, if the API knows.
      type: float
    endpoint:
      description: Which endpoint said so; empty when none was asked.
      type: str
      sample: unix:///run/blixard/api.sock
"""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.blixard.core.plugins.module_utils._argspec import OPERATION_INFO
from ansible_collections.blixard.core.plugins.module_utils._module import finish
from ansible_collections.blixard.core.plugins.module_utils._operation import info


def main():
    module = AnsibleModule(supports_check_mode=True, **OPERATION_INFO)
    finish(module, info)


if __name__ == "__main__":
    main()
