#!/usr/bin/python

# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
module: blixard_quota_info
short_description: List the quotas of a Blixard cluster
version_added: "0.11.0"
description:
  - Returns the limits and the usage of tenants.
options:
  tenant:
    description:
      - Only the quota that applies to this tenant, which is the default quota if the tenant has none of its own.
        V(*) is the default quota.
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
  - module: blixard.core.blixard_quota
"""

EXAMPLES = r"""
- name: Read the limits and usage of a tenant
  blixard.core.blixard_quota_info:
    tenant: acme
  register: found
"""

RETURN = r"""
quotas:
  description: The quotas, each with the keys of RV(blixard.core.blixard_quota#module:quota).
  type: list
  returned: success
  elements: dict
msg:
  description: A short summary.
  type: str
  returned: always
  sample: 2 quotas
error:
  description: Details of the error, with the keys of RV(blixard.core.blixard_vm#module:error).
  type: dict
  returned: failure
"""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.blixard.core.plugins.module_utils._argspec import QUOTA_INFO
from ansible_collections.blixard.core.plugins.module_utils._module import run_and_exit
from ansible_collections.blixard.core.plugins.module_utils._quota import info


def main() -> None:
    module = AnsibleModule(supports_check_mode=True, **QUOTA_INFO)
    run_and_exit(module, info)


if __name__ == "__main__":
    main()
