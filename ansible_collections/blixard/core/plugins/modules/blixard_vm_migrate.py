#!/usr/bin/python

# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
module: blixard_vm_migrate
short_description: Move a VM to another node
version_added: "0.7.0"
description:
  - Moves a VM with its disk and volumes to another node of its cluster. A guest that runs goes on
    running there, and stands still for a moment.
  - The move belongs to the cluster, and goes on where the task ends. A task that is run again
    meanwhile begins no second one, and waits for the first.
options:
  name:
    description: Name of the VM.
    type: str
    required: true
  node:
    description:
      - Node that the VM is to be on. A VM that is there already stays as it is.
      - Without it, the VM goes where it fits best, each time that the task is run.
    type: str
  live:
    description: Refuse a VM that is off. Such a one moves as it is otherwise.
    type: bool
    default: false
  offline:
    description:
      - Shut a guest that runs down for the move, and start it at the target. That is for a guest
        which cannot move while it runs, since it has snapshots or the nodes' CPUs differ.
      - It does not go together with O(live).
    type: bool
    default: false
  force:
    description:
      - Move the VM though it had better not move as things are, as to a node with too little free
        memory. What must not be is refused all the same.
      - RV(operation.notes) says what was overridden.
    type: bool
    default: false
  limit:
    description: The most that the move may take of the network a second, in MiB or as V(1GiB).
    type: str
  wait:
    description: Wait until the VM is there.
    type: bool
    default: true
  wait_timeout:
    description: Seconds to wait for that before the task fails. The move goes on.
    type: float
    default: 3600.0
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
  - module: blixard.core.blixard_vm_info
"""

EXAMPLES = r"""
- name: Have web1 on node2
  blixard.core.blixard_vm_migrate:
    name: web1
    node: node2

- name: List what runs on the node that is to be serviced
  blixard.core.blixard_vm_info:
    node: node1
  register: here

- name: Move it away, one after the other
  blixard.core.blixard_vm_migrate:
    name: "{{ item.spec.name }}"
  loop: "{{ here.vms }}"

- name: Move a VM whose guest cannot move while it runs
  blixard.core.blixard_vm_migrate:
    name: db1
    node: node2
    offline: true
"""

RETURN = r"""
operation:
  description:
    - The operation that moves the VM, as it was seen last; null where the VM was there already.
    - In check mode it is the one that would begin. It has no id.
  returned: success
  type: dict
  contains:
    id:
      description: What C(blixard operation follow) and C(blixard operation cancel) take.
      type: str
      sample: 5f0c91aa
    state:
      description: How far it is. V(completed), V(failed) and V(cancelled) are its ends.
      type: str
      sample: completed
    name:
      description: Name of the VM.
      type: str
      sample: web1
    source:
      description: Node that the VM comes from.
      type: str
      sample: node1
    target:
      description: Node that it goes to.
      type: str
      sample: node2
    way:
      description: V(live), V(offline) for a VM that is off, or V(restart) for one that is shut down for it.
      type: str
      sample: live
    message:
      description: What it waits for, or why it failed.
      type: str
      sample: ""
    notes:
      description: What follows from the move, and what was overridden.
      type: list
      elements: str
      sample: []
    progress:
      description: What was copied.
      type: dict
      contains:
        bytes_done:
          description: Bytes copied.
          type: int
          sample: 1288490188
        bytes_total:
          description: Bytes to copy; in check mode, what the VM has on its disks and in memory.
          type: int
          sample: 1288490188
        bytes_per_second:
          description: The rate; in check mode the one of earlier moves between the nodes, or 0.
          type: int
          sample: 0
        downtime_ms:
          description: Milliseconds that the guest stood still.
          type: int
          sample: 240
    seconds_left:
      description: Seconds that the rest will take; 0 where that is not known.
      type: int
      sample: 0
    created_at_ms:
      description: When it began, in milliseconds since 1970.
      type: int
      sample: 1790000000000
    since_ms:
      description: Since when it is in its state.
      type: int
      sample: 1790000012300
node:
  description: Node that the VM is on, or will be when the operation is over.
  returned: success
  type: str
  sample: node2
diff:
  description: The VM's node before and after, as YAML texts.
  returned: success
  type: dict
msg:
  description: One line for people. In check mode it has bytes and time, as far as they are known.
  returned: always
  type: str
  sample: web1 moved from node1 to node2 in 12.3 s; its guest stood still for 0.24 s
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
      sample: "there is no network lan on node node2"
    field:
      description: The field of the request, or the option, that the error is about.
      type: str
      sample: target_node_id
    retry_after:
      description: Seconds after which to try again, if the API knows.
      type: float
    endpoint:
      description: Which endpoint said so; empty when none was asked.
      type: str
      sample: unix:///run/blixard/api.sock
"""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.blixard.core.plugins.module_utils._argspec import VM_MIGRATE
from ansible_collections.blixard.core.plugins.module_utils._migrate import ensure
from ansible_collections.blixard.core.plugins.module_utils._module import finish


def main():
    module = AnsibleModule(supports_check_mode=True, **VM_MIGRATE)
    finish(module, ensure, module.check_mode)


if __name__ == "__main__":
    main()
