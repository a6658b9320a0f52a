#!/usr/bin/python

# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
module: blixard_pool_import
short_description: Import the VMs that another Blixard cluster has left in a pool
version_added: "0.19.0"
description:
  - Adopts the VMs and volumes under the path of a directory pool. No data is copied. Needs an administrator for all tenants.
  - The VMs are stopped, and keep their settings, volumes, snapshots and firmware state. Check mode returns the plan.
options:
  name:
    description: Name of the pool in this cluster.
    type: str
    required: true
  node:
    description: Node that reads the pool and gets the VMs. The default is all nodes that answer.
    type: str
  without_nics:
    description: Whether to omit the network interfaces, for example because a network no longer exists.
    type: bool
    default: false
  old_cluster_is_off:
    description:
      - Confirms that no host of the other cluster can use the pool. A guest that still runs there would destroy its disks.
      - Required, except in check mode.
    type: bool
    default: false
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
"""

EXAMPLES = r"""
- name: Import the VMs of the lost cluster
  blixard.core.blixard_pool_import:
    name: fast
    old_cluster_is_off: true
"""

RETURN = r"""
vms:
  description: The imported VMs, each with the keys of RV(blixard.core.blixard_vm#module:vm).
  type: list
  elements: dict
  returned: success
volumes:
  description: The imported volumes that no VM has attached.
  type: list
  elements: dict
  returned: success
diff:
  description: The state before and after the task.
  type: dict
  returned: success
msg:
  description: A short summary.
  type: str
  returned: always
error:
  description: Details of the error, with the keys of RV(blixard.core.blixard_vm#module:error).
  type: dict
  returned: failure
"""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.blixard.core.plugins.module_utils._argspec import POOL_IMPORT
from ansible_collections.blixard.core.plugins.module_utils._module import run_and_exit
from ansible_collections.blixard.core.plugins.module_utils._unused_data import import_pool


def main() -> None:
    module = AnsibleModule(supports_check_mode=True, **POOL_IMPORT)
    run_and_exit(module, import_pool, module.check_mode)


if __name__ == "__main__":
    main()
