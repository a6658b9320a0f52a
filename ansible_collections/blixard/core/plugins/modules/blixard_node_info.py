#!/usr/bin/python

# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
module: blixard_node_info
short_description: List the nodes of a Blixard cluster
version_added: "0.8.0"
description:
  - Returns the nodes with their scheduling state, load and Raft membership status.
options:
  name:
    description: Only the node with this name. The list is empty if there is none.
    type: str
  include_witness:
    description:
      - Also list the witness, which votes but runs no VMs.
      - Its entry has no RV(nodes[].load), and C(witness) is true in its RV(nodes[].member).
    type: bool
    default: false
    version_added: 0.12.0
  usage:
    description:
      - Also return the CPU, memory, disk and network usage of each node's host.
      - V(now) adds RV(nodes[].usage). A range also adds RV(nodes[].usage_history), which requires a
        token without tenants.
    type: str
    choices: [now, hour, day, week, month, year]
    version_added: 0.12.0
  space:
    description: Also return the space that the disks, snapshots and replicas of each node use.
    type: bool
    default: false
    version_added: "0.20.0"
  wait:
    description:
      - Wait until the listed nodes are reachable and have caught up with the Raft log.
      - The node that receives the request must also be ready, which requires that its hypervisor
        responds.
    type: bool
    default: false
  can_miss:
    description: With O(wait), also wait until the cluster can lose this many voters without losing quorum.
    type: int
    default: 0
  wait_timeout:
    description: Seconds to wait before the task fails. The error names the conditions that were not met.
    type: float
    default: 300.0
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
"""

EXAMPLES = r"""
- name: List the nodes
  blixard.core.blixard_node_info:
  register: known

- name: Show the nodes that accept no VMs
  ansible.builtin.debug:
    msg: "{{ item.name }} is {{ item.state }}: {{ item.reason }}"
  loop: "{{ known.nodes | rejectattr('state', 'eq', 'active') }}"

- name: Wait until node1 is ready
  blixard.core.blixard_node_info:
    name: node1
    wait: true
    wait_timeout: 600
"""

RETURN = r"""
nodes:
  description: The nodes, ordered by name.
  returned: success
  type: list
  elements: dict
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
    member:
      description: Raft membership status of the node, as observed by the leader.
      type: dict
      sample:
        name: node1
        id: 1
        role: voter
        state: ready
        leads: true
        votes: true
        missing_entries: 0
        address: 10.0.0.1:7002
        standby_addresses: ["10.0.1.1:7002"]
        version: 0.8.0
    usage:
      description:
        - The host's newest sample, with the keys of RV(blixard.core.blixard_vm_info#module:vms[].usage).
          The storage values describe the file system of the data directory.
        - Null if the node does not answer, or if the token is restricted to tenants.
      returned: with O(usage)
      type: dict
      version_added: 0.12.0
    space:
      description: The node's entries, with the keys of RV(blixard.core.blixard_vm_info#module:vms[].space).
      returned: with O(space)
      type: list
      elements: dict
      version_added: 0.20.0
    usage_history:
      description: The host's history, with the keys of RV(blixard.core.blixard_vm_info#module:vms[].usage_history).
      returned: if O(usage) is a range
      type: dict
      version_added: 0.12.0
can_miss:
  description: Number of additional voters that can fail before the cluster loses quorum.
  returned: success
  type: int
  sample: 1
msg:
  description: A short summary.
  returned: always
  type: str
  sample: 3 nodes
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
      sample: "timed out after 300 s: node2 is 1201 log entries behind"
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
from ansible_collections.blixard.core.plugins.module_utils._argspec import NODE_INFO
from ansible_collections.blixard.core.plugins.module_utils._module import run_and_exit
from ansible_collections.blixard.core.plugins.module_utils._nodes import info


def main():
    module = AnsibleModule(supports_check_mode=True, **NODE_INFO)
    run_and_exit(module, info)


if __name__ == "__main__":
    main()
