#!/usr/bin/python

# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
module: blixard_member
short_description: Set the role of a node in a Blixard cluster, or remove it
version_added: "0.9.0"
description:
  - Makes a node a voter, a learner or an agent, lets it lead, or removes it. This takes the role admin.
  - The playbook C(blixard.core.bootstrap) adds nodes. C(blixard.core.remove_node) moves a node's VMs away before it
    removes it.
options:
  name:
    description: Name of the node.
    type: str
    required: true
  state:
    description:
      - V(absent) removes the node. That is refused while only it has VMs, volumes or images, or while it has the only
        replica of a VM whose own disks are lost or cannot be checked.
      - A warning names the VMs that lose a replica.
    type: str
    choices: [present, absent]
    default: present
  role:
    description:
      - A V(voter) holds the log and decides, a V(learner) only holds it, and an V(agent) follows the state.
      - By default the role stays.
    type: str
    choices: [voter, learner, agent]
  leader:
    description: Hand the leadership to this node. A later election may choose another.
    type: bool
    default: false
  data_lost:
    description: With O(state=absent), give up for good the VMs, volumes, images and replicas that only this node has.
    type: bool
    default: false
  wait:
    description: Wait until the node has a vote, or none, as its O(role) says.
    type: bool
    default: true
  wait_timeout:
    description: Seconds to wait before the task fails.
    type: float
    default: 300.0
attributes:
  check_mode:
    support: partial
    details: Shows the change, but not whether the cluster would refuse it.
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
- name: Let node1 vote and lead
  blixard.core.blixard_member:
    name: node1
    role: voter
    leader: true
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
      description: What it is to be.
      type: str
    votes:
      description: Whether it has a vote now.
      type: bool
    leads:
      description: Whether it leads.
      type: bool
    state:
      description: How the leader sees it, such as V(ready).
      type: str
msg:
  description: A short summary.
  type: str
  returned: always
  sample: member node4 updated
error:
  description: The error, with the keys of RV(blixard.core.blixard_vm#module:error).
  type: dict
  returned: failure
"""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.blixard.core.plugins.module_utils._argspec import MEMBER
from ansible_collections.blixard.core.plugins.module_utils._member import ensure
from ansible_collections.blixard.core.plugins.module_utils._module import finish


def main() -> None:
    module = AnsibleModule(supports_check_mode=True, **MEMBER)
    finish(module, ensure, module.check_mode)


if __name__ == "__main__":
    main()
