#!/usr/bin/python

# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
module: blixard_member
short_description: Set the Raft role of a Blixard node, or replace or remove the node
version_added: "0.9.0"
description:
  - Changes the Raft role of a node, transfers leadership to the node, lets a host take the node's
    place, or removes the node. Requires the admin role.
  - To add nodes, use the playbook C(blixard.core.bootstrap). The playbook
    C(blixard.core.remove_node) migrates a node's VMs before it removes the node.
options:
  name:
    description: Name of the node.
    type: str
    required: true
  state:
    description:
      - V(absent) removes the node. This fails while the node holds the only copy of a VM, volume or
        image, or the only replica of a VM whose own disks are lost or cannot be checked.
      - A warning names the VMs that lose a replica.
    type: str
    choices: [present, absent]
    default: present
  role:
    description:
      - A V(voter) stores the Raft log and votes. A V(learner) stores the log but does not vote. An
        V(agent) only follows the cluster state.
      - By default, the role is not changed.
    type: str
    choices: [voter, learner, agent]
  leader:
    description: Transfer leadership to this node. A later election may choose another leader.
    type: bool
    default: false
  data_lost:
    description: >-
      With O(state=absent), permanently discard the VMs, volumes, images and replicas that only this
      node has.
    type: bool
    default: false
  replace:
    description:
      - Create an enrolment token with which one host takes the place of this node, after the host has
        lost its system disk or its Raft log. The node keeps the VMs whose disks have survived.
      - This confirms that the node's former installation will never run again.
      - If the node answers, nothing changes, and no token is returned. Otherwise each run creates a
        token, which is valid for one hour. Use C(no_log) for the task.
      - Excludes O(state=absent), O(role) and O(leader).
    type: bool
    default: false
    version_added: 0.19.0
  wait:
    description: Wait until the node's voting status matches O(role).
    type: bool
    default: true
  wait_timeout:
    description: Seconds to wait before the task fails.
    type: float
    default: 300.0
attributes:
  check_mode:
    support: partial
    details: Shows the change and the VMs that would lose HA or be deleted, but not whether the cluster would reject it.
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
  - module: blixard.core.blixard_node
  - module: blixard.core.blixard_cluster_info
"""

EXAMPLES = r"""
- name: Make node1 a voter and the leader
  blixard.core.blixard_member:
    name: node1
    role: voter
    leader: true

- name: Let a reinstalled host take the place of node3
  blixard.core.blixard_member:
    name: node3
    replace: true
  register: replacement
  no_log: true
"""

RETURN = r"""
member:
  description: The member. Null if it is absent.
  type: dict
  returned: success, unless check mode finds no such member
  contains:
    name:
      description: Name of the node.
      type: str
    role:
      description: The desired Raft role.
      type: str
    votes:
      description: Whether the node currently votes.
      type: bool
    leads:
      description: Whether the node is the leader.
      type: bool
    state:
      description: State of the node as observed by the leader, such as V(ready).
      type: str
enrolment_token:
  description: The token for C(blixard cluster join) or C(blixardd --rejoin).
  type: str
  returned: when O(replace=true) and the node does not answer, except in check mode
  version_added: 0.19.0
deleted_vms:
  description: The names of the VMs whose records the removal deletes.
  type: list
  elements: str
  returned: when the removal deletes VMs
  version_added: 0.19.0
deleted_volumes:
  description: The names of the volumes whose records the removal deletes.
  type: list
  elements: str
  returned: when the removal deletes volumes
  version_added: 0.19.0
msg:
  description: A short summary.
  type: str
  returned: always
  sample: member node4 updated
error:
  description: Details of the error, with the keys of RV(blixard.core.blixard_vm#module:error).
  type: dict
  returned: failure
"""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.blixard.core.plugins.module_utils._argspec import MEMBER
from ansible_collections.blixard.core.plugins.module_utils._member import ensure
from ansible_collections.blixard.core.plugins.module_utils._module import run_and_exit


def main() -> None:
    module = AnsibleModule(supports_check_mode=True, **MEMBER)
    run_and_exit(module, ensure, module.check_mode)


if __name__ == "__main__":
    main()
