#!/usr/bin/python

# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
module: blixard_network
short_description: Manage a VXLAN or VLAN network in a Blixard cluster
version_added: "0.13.0"
description:
  - Creates, changes or removes a cluster network. A network with O(bridge) uses that bridge of each
    host. A network without O(bridge) is a VXLAN network between the nodes. VXLAN traffic is not
    encrypted.
  - Omitted options keep their values. An empty string clears O(subnet), O(bridge) or O(trunk).
  - While VMs use the network, only O(tenant), O(nodes), the gateway options and the
    VLANs of O(trunk) can change, and the network cannot be removed.
  - Requires the role V(admin).
options:
  name:
    description: Name of the network.
    type: str
    required: true
  state:
    description: Whether the network exists.
    type: str
    choices: [present, absent]
    default: present
  tenant:
    description:
      - The only tenant whose VMs may use the network. V(*) admits all tenants, which is the default
        for a new network.
      - With O(state=absent), the task fails unless the network belongs to this tenant. Otherwise an
        existing network is transferred to this tenant, with a warning.
    type: str
  nodes:
    description: The nodes on which VMs may use the network. An empty list admits all nodes.
    type: list
    elements: str
  subnet:
    description: >-
      The private IPv4 subnet of a VXLAN network, such as V(10.20.0.0/24). Without a subnet, the
      network has no DHCP and no DNS.
    type: str
  mtu:
    description: >-
      The MTU of a VXLAN network. V(0) selects 1450, or 1430 if the nodes have IPv6 addresses.
    type: int
  gateway:
    description:
      - Whether guests get access to public addresses, external DNS and port forwards. Requires
        O(subnet). A new network has no gateway by default.
      - A change interrupts the network for a few seconds. Running guests learn the route with their
        next DHCP lease.
    type: bool
    version_added: "0.17.0"
  gateway_allow:
    description: >-
      Private IPv4 addresses or subnets that guests may also reach through the gateway. Nodes, BMCs,
      known storage servers and other guest networks stay unreachable.
    type: list
    elements: str
    version_added: "0.17.0"
  gateway_deny:
    description: >-
      IPv4 addresses or subnets that guests may not reach through the gateway. Takes precedence over
      O(gateway_allow).
    type: list
    elements: str
    version_added: "0.17.0"
  bridge:
    description: A bridge that exists on each host.
    type: str
  vlan:
    description: The VLAN of the guests' untagged frames on O(bridge). V(0) means none.
    type: int
  trunk:
    description: >-
      The VLANs that guests may tag themselves, such as V(10,20-29). Requires a VLAN-aware bridge.
    type: str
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
  - module: blixard.core.blixard_network_info
  - module: blixard.core.blixard_vm
"""

EXAMPLES = r"""
- name: Create a VXLAN network for a tenant
  blixard.core.blixard_network:
    name: backend
    subnet: 10.20.0.0/24
    tenant: acme

- name: Let guests reach the internet and a package mirror
  blixard.core.blixard_network:
    name: backend
    subnet: 10.20.0.0/24
    gateway: true
    gateway_allow: [10.1.2.3]

- name: Offer VLAN 20 of the hosts' bridge
  blixard.core.blixard_network:
    name: dmz
    bridge: br0
    vlan: 20

- name: Remove a network
  blixard.core.blixard_network:
    name: dmz
    state: absent
"""

RETURN = r"""
network:
  description: The network after the task. Null if the network is absent.
  type: dict
  returned: success
  contains:
    spec:
      description: The definition, with the module's options as keys.
      type: dict
      sample: {name: backend, tenant: acme, subnet: 10.20.0.0/24, mtu: 1450}
    kind:
      description: V(vxlan) or V(bridge).
      type: str
    vni:
      description: The VXLAN network identifier. V(0) for a bridge network.
      type: int
    vms:
      description: Number of VMs that have an interface on the network.
      type: int
    unavailable:
      description: The reason of each node that has reported that it cannot provide the network, by node.
      type: dict
      version_added: "0.14.0"
    degraded:
      description: The fault of each node that provides the network with a degraded bond or a smaller MTU, by node.
      type: dict
      version_added: 0.19.0
msg:
  description: A short summary.
  type: str
  returned: always
  sample: network backend created
error:
  description: Details of the error, with the keys of RV(blixard.core.blixard_vm#module:error).
  type: dict
  returned: failure
"""

from ansible.module_utils.basic import AnsibleModule

from ansible_collections.blixard.core.plugins.module_utils._argspec import NETWORK
from ansible_collections.blixard.core.plugins.module_utils._module import run_and_exit
from ansible_collections.blixard.core.plugins.module_utils._networks import ensure


def main() -> None:
    module = AnsibleModule(supports_check_mode=True, **NETWORK)
    run_and_exit(module, ensure, module.check_mode)


if __name__ == "__main__":
    main()
