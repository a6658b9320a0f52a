#!/usr/bin/python

# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
module: blixard_security_group
short_description: Manage a security group in a Blixard cluster
version_added: "0.13.0"
description:
  - Creates, changes or removes a security group, which is a set of stateful firewall rules for VMs. Put a VM into
    a group with O(blixard.core.blixard_vm#module:security_groups).
  - Omitted options keep their values. A change applies to running guests immediately. A group that has VMs
    cannot be removed.
options:
  name:
    description: Name of the group, which is unique in the cluster.
    type: str
    required: true
  state:
    description: Whether the group exists.
    type: str
    choices: [present, absent]
    default: present
  tenant:
    description:
      - The tenant of a new group. By default, the caller's tenant.
      - In any O(state), the task fails if the group belongs to another tenant.
    type: str
  description:
    description: A description of the group.
    type: str
  ingress:
    description: The rules for incoming connections. A VM accepts only the connections that its groups allow.
    type: list
    elements: dict
    suboptions:
      protocol:
        description: >-
          V(tcp), V(udp), V(icmp), V(gre), V(esp), V(ospf), V(vrrp), V(sctp), an IP protocol number, or V(any).
          V(icmp) includes ICMPv6. V(all) means V(any).
        type: str
        default: any
      ports:
        description: >-
          The destination port, a service such as V(ssh) or V(https), a range such as V(8000-8099), or a list of
          these. Requires TCP or UDP. By default, all ports.
        type: str
      address:
        description: The other side's IPv4 or IPv6 address or subnet. By default, all addresses.
        type: str
      label:
        description: >-
          The other side is a VM of the group's tenant with this label, such as V(role=web), on the same network.
          Cannot be combined with an address.
        type: str
      group:
        description: >-
          The other side is a VM of the group's tenant in this security group, on the same network. Cannot be
          combined with an address or a label.
        type: str
        version_added: "0.14.0"
      description:
        description: A description of the rule.
        type: str
        version_added: "0.14.0"
  egress:
    description: The rules for outgoing connections. A VM may open any connection, unless one of its groups has such a rule.
    type: list
    elements: dict
    suboptions:
      protocol:
        description: See O(ingress[].protocol).
        type: str
        default: any
      ports:
        description: See O(ingress[].ports).
        type: str
      address:
        description: See O(ingress[].address).
        type: str
      label:
        description: See O(ingress[].label).
        type: str
      group:
        description: See O(ingress[].group).
        type: str
        version_added: "0.14.0"
      description:
        description: See O(ingress[].description).
        type: str
        version_added: "0.14.0"
  allowed_addresses:
    description: >-
      The IPv4 addresses and subnets that the group's VMs may use besides their assigned addresses, such as a
      floating address.
    type: list
    elements: str
    version_added: "0.14.0"
  purge_ingress:
    description: >-
      Whether O(ingress) replaces all ingress rules. With V(false), the group keeps its other
      ingress rules, including those that another task adds at the same time.
    type: bool
    default: true
    version_added: "0.17.0"
  purge_egress:
    description: >-
      Whether O(egress) replaces all egress rules. With V(false), the group keeps its other
      egress rules, including those that another task adds at the same time.
    type: bool
    default: true
    version_added: "0.17.0"
  purge_allowed_addresses:
    description: >-
      Whether O(allowed_addresses) replaces all allowed addresses. With V(false), the group keeps its other
      allowed addresses, including those that another task adds at the same time.
    type: bool
    default: true
    version_added: "0.17.0"
  remove_ingress:
    description:
      - Ingress rules to remove. A rule must match in all fields except its description. The group need not have it.
    type: list
    elements: dict
    version_added: "0.17.0"
    suboptions:
      protocol:
        description: See O(ingress[].protocol).
        type: str
        default: any
      ports:
        description: See O(ingress[].ports).
        type: str
      address:
        description: See O(ingress[].address).
        type: str
      label:
        description: See O(ingress[].label).
        type: str
      group:
        description: See O(ingress[].group).
        type: str
      description:
        description: Ignored.
        type: str
  remove_egress:
    description:
      - Egress rules to remove. A rule must match in all fields except its description. The group need not have it.
      - Removing the last egress rule fails, because that allows all outgoing connections. Use O(egress=[]) instead.
    type: list
    elements: dict
    version_added: "0.17.0"
    suboptions:
      protocol:
        description: See O(ingress[].protocol).
        type: str
        default: any
      ports:
        description: See O(ingress[].ports).
        type: str
      address:
        description: See O(ingress[].address).
        type: str
      label:
        description: See O(ingress[].label).
        type: str
      group:
        description: See O(ingress[].group).
        type: str
      description:
        description: Ignored.
        type: str
  remove_allowed_addresses:
    description: Allowed addresses to remove. The group need not have them.
    type: list
    elements: str
    version_added: "0.17.0"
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
  - module: blixard.core.blixard_security_group_info
  - module: blixard.core.blixard_vm
"""

EXAMPLES = r"""
- name: Let web servers reach the database, and administrators reach SSH
  blixard.core.blixard_security_group:
    name: db
    ingress:
      - {protocol: tcp, ports: "5432", label: role=web}
      - {protocol: tcp, ports: "22", address: 10.0.0.0/24}

- name: Let load balancers share an address with keepalived
  blixard.core.blixard_security_group:
    name: lb
    allowed_addresses: [10.20.0.100]
    ingress:
      - {protocol: vrrp, group: lb, description: keepalived}
      - {protocol: tcp, ports: https}

- name: Open one port and close another, without changing the other rules
  blixard.core.blixard_security_group:
    name: db
    purge_ingress: false
    ingress:
      - {protocol: tcp, ports: "9100"}
    remove_ingress:
      - {protocol: tcp, ports: "22", address: 10.0.0.0/24}

- name: Remove a security group
  blixard.core.blixard_security_group:
    name: db
    state: absent
"""

RETURN = r"""
group:
  description: The group after the task. Null if the group is absent.
  type: dict
  returned: success
  contains:
    spec:
      description: The group's name, description, rules and allowed addresses.
      type: dict
      sample: {name: web, description: "", ingress: [{protocol: tcp, ports: "443", address: "", label: ""}], egress: []}
    tenant:
      description: The tenant that owns the group.
      type: str
    vms:
      description: Number of VMs in the group.
      type: int
msg:
  description: A short summary.
  type: str
  returned: always
  sample: security group db created
error:
  description: Details of the error, with the keys of RV(blixard.core.blixard_vm#module:error).
  type: dict
  returned: failure
"""

from ansible.module_utils.basic import AnsibleModule

from ansible_collections.blixard.core.plugins.module_utils._argspec import SECURITY_GROUP
from ansible_collections.blixard.core.plugins.module_utils._module import run_and_exit
from ansible_collections.blixard.core.plugins.module_utils._security_groups import ensure


def main() -> None:
    module = AnsibleModule(supports_check_mode=True, **SECURITY_GROUP)
    run_and_exit(module, ensure, module.check_mode)


if __name__ == "__main__":
    main()
