#!/usr/bin/python

# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
module: blixard_node
short_description: Cordon, drain or activate a node
version_added: "0.8.0"
description:
  - Cordons, drains or activates a node of a Blixard cluster, and migrates VMs off the node and
    back.
  - The cluster runs the operation, so it continues after the task ends. If the task runs again in
    the meantime, it waits for the existing operation and does not start another.
options:
  name:
    description: Name of the node.
    type: str
    required: true
  state:
    description:
      - V(active) accepts VMs. VMs that a drain shut down because they could not migrate are started
        again. A host that VMs avoid because it has kept failing is trusted again.
      - V(cordoned) accepts no new VMs and starts no stopped VMs. Running VMs keep running and can
        be restarted.
      - V(drained) cordons the node and migrates its guests to other nodes. Stopped VMs stay on the
        node, unless O(all_vms) is set.
    type: str
    choices: [active, cordoned, drained]
    default: active
  reason:
    description: Human-readable reason for the cordon or drain. If omitted, the current reason is kept.
    type: str
  admitted_vms:
    description:
      - With O(state=cordoned), the names of the VMs that may be placed and started on the node despite the cordon,
        to test the host. The VMs need not exist yet.
      - If omitted or empty, the current names are kept. Activating the node removes them.
    type: list
    elements: str
    version_added: 0.18.0
  unmovable:
    description:
      - With O(state=drained), how to handle a VM that cannot migrate because it uses a host device
        or because no other node can host it.
      - V(refuse) does not start the drain, and lists each such VM with the reasons.
      - V(shut_down) shuts the VM down, and starts it again when the node becomes active.
      - V(leave) keeps the VM running on the node.
    type: str
    choices: [refuse, shut_down, leave]
    default: refuse
  all_vms:
    description: With O(state=drained), also move the stopped VMs and the detached volumes, to empty the node.
    type: bool
    default: false
    version_added: "0.12.0"
  return_vms:
    description:
      - Which VMs to migrate back with O(state=active).
      - V(pinned) selects the VMs that were explicitly placed on this node. V(all) also selects the
        VMs that the drains of the node's last maintenance migrated away.
      - A VM that cannot migrate back keeps running on its current node, and the task prints a
        warning.
    type: str
    choices: [none, pinned, all]
    default: none
  at_once:
    description: Maximum number of concurrent migrations. V(0) means as many as the nodes' settings allow.
    type: int
    default: 0
  force:
    description: Migrate VMs even if advisory checks fail. Mandatory checks still apply.
    type: bool
    default: false
  deadline:
    description:
      - Seconds after which the cluster stops migrating VMs and the task fails. V(0) means no
        deadline.
    type: float
    default: 0.0
  wait:
    description: Wait until the VMs have migrated.
    type: bool
    default: true
  wait_timeout:
    description: Seconds to wait before the task fails. The operation continues after a timeout.
    type: float
    default: 604800.0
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
- name: Drain node1
  blixard.core.blixard_node:
    name: node1
    state: drained
    reason: new memory

- name: Activate node1 and migrate its pinned VMs back
  blixard.core.blixard_node:
    name: node1
    state: active
    return_vms: pinned

- name: Drain a node within 30 minutes, and shut down VMs that cannot migrate
  blixard.core.blixard_node:
    name: node2
    state: drained
    unmovable: shut_down
    deadline: 1800
"""

RETURN = r"""
node:
  description: The node after the task. In check mode, the node in its current state.
  returned: success
  type: dict
  contains:
    name:
      description: Name of the node in the cluster.
      type: str
      sample: node1
    state:
      description:
        - V(active), V(cordoned) (accepts and starts no VMs), V(draining) (VMs are migrating away)
          or V(drained) (no guest is running).
      type: str
      sample: drained
    reason:
      description: Reason for the cordon or drain.
      type: str
      sample: new memory
    unstable:
      description: Whether the host keeps failing, so that VMs avoid it.
      type: bool
      version_added: "0.20.0"
    version:
      description: Version of the node's daemon.
      type: str
      sample: 0.8.0
    vms:
      description: Number of VMs on the node.
      type: int
      sample: 0
    labels:
      description: Labels of the node.
      type: dict
      sample: {rack: a1}
    load:
      description:
        - The node's capacity, and the resources allocated to guests that are running on the node,
          migrating to it or due to return to it.
      type: dict
      sample:
        memory_mib: 4352
        most_memory_mib: 15360
        vcpus: 6
        most_vcpus: 128
        reserved_memory_mib: 0
        disk_mib: 476000
        free_disk_mib: 300120
notes:
  description: The effects of a drain that also occur in a healthy cluster, and so cause no warning.
  returned: when a drain is planned or started
  type: list
  elements: str
  version_added: "0.19.0"
operation:
  description:
    - Last observed status of the operation that migrates the VMs. Null if no VM had to migrate.
    - In check mode, this is the planned operation, which has no ID.
  returned: success
  type: dict
  contains:
    id:
      description: ID of the operation, for C(blixard operation follow) and C(blixard operation cancel).
      type: str
      sample: 5f0c91aa
    kind:
      description: >-
        V(migrate_vm) for one VM. V(drain_node), V(return_vms) or V(balance_cluster) for several
        VMs.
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
diff:
  description: The node's state and the location of its VMs before and after the task, as YAML.
  returned: success
  type: dict
msg:
  description: >-
    A summary line, followed by one line per VM. In check mode, the lines include size and time
    estimates if available.
  returned: always
  type: str
  sample: "node1 is drained: 1 VM migrated in 12.3 s\nweb1 to node2: 1.2 GiB"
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
      sample: "node node1 cannot be drained, and no migration was started: VM gpu1: ..."
    field:
      description: The request field or option that caused the error.
      type: str
      sample: unmovable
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
from ansible_collections.blixard.core.plugins.module_utils._argspec import NODE
from ansible_collections.blixard.core.plugins.module_utils._module import run_and_exit
from ansible_collections.blixard.core.plugins.module_utils._node import ensure


def main():
    module = AnsibleModule(supports_check_mode=True, **NODE)
    run_and_exit(module, ensure, module.check_mode)


if __name__ == "__main__":
    main()
