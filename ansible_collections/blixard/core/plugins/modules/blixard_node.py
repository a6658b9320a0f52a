#!/usr/bin/python

# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
module: blixard_node
short_description: Empty a node, and have it take VMs again
version_added: "0.8.0"
description:
  - Says whether a node of a Blixard cluster takes VMs, and moves its VMs elsewhere and home again.
  - What is begun belongs to the cluster, and goes on where the task ends. A task that is run again
    meanwhile waits for it, and begins nothing.
options:
  name:
    description: Name of the node.
    type: str
    required: true
  state:
    description:
      - V(active) takes VMs. Those that were shut down there because they could not move start again.
      - V(cordoned) takes no new VMs, and starts none. What runs there runs on, and can be restarted.
      - V(drained) is cordoned, and its guests are moved away. VMs that are off stay there.
    type: str
    choices: [active, cordoned, drained]
    default: active
  reason:
    description: Why it takes no VMs, for people. Without it, an earlier reason stays.
    type: str
  unmovable:
    description:
      - What to do with O(state=drained) where a VM cannot move, since it has a device of its host, or
        no other node can take it.
      - V(refuse) begins nothing, and names each such VM with its reasons.
      - V(shut_down) shuts it down, and starts it again when the node takes VMs.
      - V(leave) has it run on where it is.
    type: str
    choices: [refuse, shut_down, leave]
    default: refuse
  return_vms:
    description:
      - Which VMs to bring back with O(state=active).
      - V(pinned) are those that were put on the node by name, V(all) are also those that its last drain
        moved away.
      - A VM that cannot come back stays where it runs, and the task warns of it.
    type: str
    choices: [none, pinned, all]
    default: none
  at_once:
    description: So many VMs move at a time; V(0) stands for as many as the nodes' settings allow.
    type: int
    default: 0
  force:
    description: Move VMs though they had better not move as things are. What must not be is refused all the same.
    type: bool
    default: false
  deadline:
    description:
      - Seconds after which the cluster gives up moving VMs, and the task fails. V(0) stands for never.
    type: float
    default: 0.0
  wait:
    description: Wait until the VMs have moved.
    type: bool
    default: true
  wait_timeout:
    description: Seconds to wait for that before the task fails. The cluster goes on.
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
  - module: blixard.core.blixard_node_info
  - module: blixard.core.blixard_operation_info
  - module: blixard.core.blixard_vm_migrate
"""

EXAMPLES = r"""
- name: Empty node1
  blixard.core.blixard_node:
    name: node1
    state: drained
    reason: new memory

- name: Give it its VMs back
  blixard.core.blixard_node:
    name: node1
    state: active
    return_vms: pinned

- name: Empty a node with a VM that has a device of it, within half an hour
  blixard.core.blixard_node:
    name: node2
    state: drained
    unmovable: shut_down
    deadline: 1800
"""

RETURN = r"""
node:
  description: The node when the task was over; in check mode, as it is.
  returned: success
  type: dict
  contains:
    name:
      description: Its name in the cluster.
      type: str
      sample: node1
    state:
      description:
        - V(active), V(cordoned) where it takes no new VMs and starts none, V(draining) while they
          leave, V(drained) where no guest is on.
      type: str
      sample: drained
    reason:
      description: Why it takes no VMs.
      type: str
      sample: new memory
    version:
      description: Version of its daemon.
      type: str
      sample: 0.8.0
    vms:
      description: How many VMs are on it.
      type: int
      sample: 0
    labels:
      description: Its labels.
      type: dict
      sample: {rack: a1}
    load:
      description:
        - What guests that are on, coming or due home take of it, and the most that they may take.
      type: dict
      sample:
        memory_mib: 4352
        most_memory_mib: 15360
        vcpus: 6
        most_vcpus: 128
        disk_mib: 476000
        free_disk_mib: 300120
operation:
  description:
    - The operation that moves the VMs, as it was seen last; null where none had to move.
    - In check mode it is the one that would begin. It has no id.
  returned: success
  type: dict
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
diff:
  description: The node's state, and where its VMs are, before and after, as YAML texts.
  returned: success
  type: dict
msg:
  description: One line for people, then one for each VM. In check mode they have bytes and time, as far as they are known.
  returned: always
  type: str
  sample: "node1 is drained: 1 VM left in 12.3 s\nweb1 to node2: 1.2 GiB"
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
      sample: "node node1 cannot be emptied, and nothing has begun: VM gpu1: it has a device of its host"
    field:
      description: The field of the request, or the option, that the error is about.
      type: str
      sample: unmovable
    retry_after:
      description: Seconds after which to try again, if the API knows.
      type: float
    endpoint:
      description: Which endpoint said so; empty when none was asked.
      type: str
      sample: unix:///run/blixard/api.sock
"""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.blixard.core.plugins.module_utils._argspec import NODE
from ansible_collections.blixard.core.plugins.module_utils._module import finish
from ansible_collections.blixard.core.plugins.module_utils._node import ensure


def main():
    module = AnsibleModule(supports_check_mode=True, **NODE)
    finish(module, ensure, module.check_mode)


if __name__ == "__main__":
    main()
