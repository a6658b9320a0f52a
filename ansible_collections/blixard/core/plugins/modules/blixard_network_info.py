#!/usr/bin/python

# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
module: blixard_network_info
short_description: List the networks of a Blixard cluster
version_added: "0.9.0"
description:
  - Lists the networks that VMs can connect to, and which nodes have them. These are the built-in networks,
    the bridges in each node's configuration, and the cluster networks of M(blixard.core.blixard_network).
options:
  name:
    description: Only the network of this name.
    type: str
  node:
    description: Only networks that this node has.
    type: str
attributes:
  check_mode:
    support: full
  diff_mode:
    support: N/A
    details: This module changes nothing.
  action:
    support: full
extends_documentation_fragment:
  - blixard.core.attributes
  - blixard.core.connection
author:
  - Blixard contributors (!UNKNOWN)
seealso:
  - module: blixard.core.blixard_vm
  - module: blixard.core.blixard_node_info
"""

EXAMPLES = r"""
- name: Find out which nodes have network nat
  blixard.core.blixard_network_info:
    name: nat
  register: found
"""

RETURN = r"""
networks:
  description: The matching networks, sorted by name.
  type: list
  returned: success
  elements: dict
  contains:
    name:
      description: Name of the network.
      type: str
      sample: lan
    kind:
      description: V(user), V(nat), V(bridge) or V(vxlan).
      type: str
      sample: bridge
    spec:
      description: The definition of a cluster network. Null for any other network.
      type: dict
      version_added: "0.13.0"
    nodes:
      description: Nodes that have the network.
      type: list
      elements: str
      sample: [node1, node2]
    missing_on:
      description: Nodes that lack the network.
      type: list
      elements: str
      sample: [node3]
    unavailable:
      description: The reason of each node that cannot provide a cluster network.
      type: dict
      sample: {node3: the host has no bridge br0}
      version_added: 0.15.0
    degraded:
      description: The fault of each node that provides a cluster network with a degraded bond or a smaller MTU, by node.
      type: dict
      version_added: 0.19.0
msg:
  description: A short summary.
  type: str
  returned: always
  sample: 2 networks
error:
  description: Details of the error, with the keys of RV(blixard.core.blixard_vm#module:error).
  type: dict
  returned: failure
"""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.blixard.core.plugins.module_utils._argspec import NETWORK_INFO
from ansible_collections.blixard.core.plugins.module_utils._module import run_and_exit
from ansible_collections.blixard.core.plugins.module_utils._networks import info


def main() -> None:
    module = AnsibleModule(supports_check_mode=True, **NETWORK_INFO)
    run_and_exit(module, info)


if __name__ == "__main__":
    main()
