#!/usr/bin/python

# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
module: blixard_tenant_info
short_description: List everything that a tenant of a Blixard cluster owns
version_added: "0.18.0"
description:
  - Returns a tenant's VMs, volumes, images, backups and other resources, and the tokens and settings that name the
    tenant. The backups are those in the stores and buckets of the node that answers.
options:
  tenant:
    description: Name of the tenant.
    type: str
    required: true
  plan_removal:
    description:
      - Also return the commands that remove each resource. The caller must not be limited to tenants.
    type: bool
    default: false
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
  - module: blixard.core.blixard_quota
"""

EXAMPLES = r"""
- name: Check that no earlier team has left anything under the name
  blixard.core.blixard_tenant_info:
    tenant: acme
  register: found
  failed_when: found.resources | length > 0 or not found.complete
"""

RETURN = r"""
resources:
  description: The resources, in the order of their removal.
  type: list
  returned: success
  elements: dict
  contains:
    kind:
      description: The kind of resource, such as V(vm), V(volume), V(backups) or V(token).
      type: str
    name:
      description: The name or ID. For backups, the name of their VM.
      type: str
    detail:
      description: A short description.
      type: str
    removal:
      description: The commands for O(plan_removal). Empty if an administrator has to decide.
      type: list
      elements: str
complete:
  description: False if a warning says that the list may lack something.
  type: bool
  returned: success
msg:
  description: A short summary.
  type: str
  returned: always
  sample: 2 resources
error:
  description: Details of the error, with the keys of RV(blixard.core.blixard_vm#module:error).
  type: dict
  returned: failure
"""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.blixard.core.plugins.module_utils._argspec import TENANT_INFO
from ansible_collections.blixard.core.plugins.module_utils._module import run_and_exit
from ansible_collections.blixard.core.plugins.module_utils._quota import tenant_info


def main() -> None:
    module = AnsibleModule(supports_check_mode=True, **TENANT_INFO)
    run_and_exit(module, tenant_info)


if __name__ == "__main__":
    main()
