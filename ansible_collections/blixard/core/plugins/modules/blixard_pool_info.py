#!/usr/bin/python

# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
module: blixard_pool_info
short_description: List the storage pools of a Blixard cluster
version_added: "0.13.0"
description:
  - Lists the storage pools, with their state, free space, mount and fencing on each node.
options:
  name:
    description: Only the pool of this name.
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
  - module: blixard.core.blixard_pool
"""

EXAMPLES = r"""
- name: List the storage pools
  blixard.core.blixard_pool_info:
  register: found
"""

RETURN = r"""
pools:
  description: The matching pools, sorted by name, with the keys of RV(blixard.core.blixard_pool#module:pool).
  type: list
  returned: success
  elements: dict
msg:
  description: A short summary.
  type: str
  returned: always
  sample: 2 pools
error:
  description: Details of the error, with the keys of RV(blixard.core.blixard_vm#module:error).
  type: dict
  returned: failure
"""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.blixard.core.plugins.module_utils._argspec import POOL_INFO
from ansible_collections.blixard.core.plugins.module_utils._module import run_and_exit
from ansible_collections.blixard.core.plugins.module_utils._pools import info


def main() -> None:
    module = AnsibleModule(supports_check_mode=True, **POOL_INFO)
    run_and_exit(module, info)


if __name__ == "__main__":
    main()
