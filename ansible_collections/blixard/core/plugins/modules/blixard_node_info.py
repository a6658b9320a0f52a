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
  - Returns the nodes, whether they take VMs, how full they are, and what the cluster sees of them as
    its members.
options:
  name:
    description: Name of a node. No node of that name is an empty list, not an error.
    type: str
  wait:
    description:
      - Wait until the nodes that are listed answer, and have all that the cluster has decided.
      - The node that is asked has to serve as well, which it does once its hypervisor answers.
    type: bool
    default: false
  can_miss:
    description: With O(wait), wait also until the cluster could do without so many of its voters.
    type: int
    default: 0
  wait_timeout:
    description: Seconds to wait before the task fails, and says what was still missing.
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

- name: Show which take no VMs
  ansible.builtin.debug:
    msg: "{{ item.name }} is {{ item.state }}: {{ item.reason }}"
  loop: "{{ known.nodes | rejectattr('state', 'eq', 'active') }}"

- name: Wait until node1 is back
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
    member:
      description: What the member that leads sees of it.
      type: dict
      sample:
        name: node1
        id: 1
        role: voter
        state: ready
        leads: true
        votes: true
        missing_entries: 0
        address: node1:7002
        version: 0.8.0
can_miss:
  description: How many more voters could be away before the cluster can decide nothing.
  returned: success
  type: int
  sample: 1
msg:
  description: One line for people.
  returned: always
  type: str
  sample: 3 nodes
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
      sample: "after 300 s node2 lacks 1201 entries of the log"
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
from ansible_collections.blixard.core.plugins.module_utils._argspec import NODE_INFO
from ansible_collections.blixard.core.plugins.module_utils._module import finish
from ansible_collections.blixard.core.plugins.module_utils._nodes import info


def main():
    module = AnsibleModule(supports_check_mode=True, **NODE_INFO)
    finish(module, info)


if __name__ == "__main__":
    main()
