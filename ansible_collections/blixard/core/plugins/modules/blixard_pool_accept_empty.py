#!/usr/bin/python

# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
module: blixard_pool_accept_empty
short_description: Accept a replaced, empty drive of a Blixard storage pool
version_added: "0.19.0"
description:
  - Puts an empty drive or a recreated export into service at the path of a directory pool. The disks that were in the pool
    are recorded as lost, and the replicas that were there are created again. No file is deleted.
  - A usable pool is not changed. The task fails if nothing is mounted at the pool's path.
  - Run the task only after a replacement. It cannot tell a new drive from a wrong mount.
options:
  name:
    description: Name of the pool.
    type: str
    required: true
  node:
    description: The node with the replaced drive. Required for a local pool. A shared pool is accepted for all nodes.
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
  - module: blixard.core.blixard_backup
  - module: blixard.core.blixard_vm_recover
"""

EXAMPLES = r"""
- name: Accept the new drive of node2
  blixard.core.blixard_pool_accept_empty:
    name: fast
    node: node2
"""

RETURN = r"""
pool:
  description: The pool, with the keys of RV(blixard.core.blixard_pool#module:pool).
  type: dict
  returned: success
vms:
  description: The names of the VMs that have lost a disk. Empty if nothing has changed.
  type: list
  elements: str
  returned: success
volumes:
  description: The names of the lost volumes. Empty if nothing has changed.
  type: list
  elements: str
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
from ansible_collections.blixard.core.plugins.module_utils._argspec import POOL_ACCEPT_EMPTY
from ansible_collections.blixard.core.plugins.module_utils._module import run_and_exit
from ansible_collections.blixard.core.plugins.module_utils._lost_disks import accept_empty_pool


def main() -> None:
    module = AnsibleModule(supports_check_mode=True, **POOL_ACCEPT_EMPTY)
    run_and_exit(module, accept_empty_pool, module.check_mode)


if __name__ == "__main__":
    main()
