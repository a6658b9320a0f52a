#!/usr/bin/python

# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
module: blixard_security_group_info
short_description: List the security groups of a Blixard cluster
version_added: "0.13.0"
description:
  - Lists the security groups that the caller can see, with their rules.
options:
  name:
    description: Only the group of this name.
    type: str
  tenant:
    description: Only the groups of this tenant.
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
  - module: blixard.core.blixard_security_group
"""

EXAMPLES = r"""
- name: List the security groups of a tenant
  blixard.core.blixard_security_group_info:
    tenant: acme
  register: found
"""

RETURN = r"""
groups:
  description: The matching groups, sorted by name.
  type: list
  returned: success
  elements: dict
  contains:
    spec:
      description: The group's name, description and rules.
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
  sample: 2 security groups
error:
  description: Details of the error, with the keys of RV(blixard.core.blixard_vm#module:error).
  type: dict
  returned: failure
"""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.blixard.core.plugins.module_utils._argspec import SECURITY_GROUP_INFO
from ansible_collections.blixard.core.plugins.module_utils._module import run_and_exit
from ansible_collections.blixard.core.plugins.module_utils._security_groups import info


def main() -> None:
    module = AnsibleModule(supports_check_mode=True, **SECURITY_GROUP_INFO)
    run_and_exit(module, info)


if __name__ == "__main__":
    main()
