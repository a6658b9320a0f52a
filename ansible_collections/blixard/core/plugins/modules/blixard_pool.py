#!/usr/bin/python

# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
module: blixard_pool
short_description: Manage a storage pool in a Blixard cluster
version_added: "0.13.0"
description:
  - Creates, changes or removes a storage pool, which is a mounted file system that holds root disks and
    volumes. Mount the file system on the hosts first. The task warns about each node that cannot use the pool,
    or whose mount is unsafe for automatic failover.
  - Omitted options keep their values. A pool that holds disks cannot be removed.
  - Requires the role V(admin).
options:
  name:
    description: Name of the pool.
    type: str
    required: true
  state:
    description: Whether the pool should exist.
    type: str
    choices: [present, absent]
    default: present
  path:
    description: The mount point on each node. Required for a new pool, and cannot change.
    type: str
  shared:
    description:
      - Whether all nodes see the same files, as on NFS or CephFS. Cannot change.
      - A new pool is local unless this option is set.
    type: bool
  nodes:
    description: The nodes that have the pool. An empty list means all nodes.
    type: list
    elements: str
  tenant:
    description:
      - The only tenant that may use the pool, or V(*) for all tenants.
      - With O(state=absent), the task fails unless the pool belongs to this tenant. Otherwise an
        existing pool is transferred to this tenant, with a warning.
    type: str
  plain_directory:
    description: Whether O(path) may be a directory that is not a mount point.
    type: bool
  quotas:
    description:
      - The total disk size that each tenant may have in the pool, in MiB or with a unit. The key V(*) applies
        to tenants without their own entry.
      - Replaces all quotas of the pool.
    type: dict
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
  - module: blixard.core.blixard_pool_info
  - module: blixard.core.blixard_vm
  - module: blixard.core.blixard_volume
"""

EXAMPLES = r"""
- name: Offer an NFS export that all hosts have mounted
  blixard.core.blixard_pool:
    name: nas
    path: /mnt/nas
    shared: true
    quotas:
      acme: 500GiB

- name: Remove a pool
  blixard.core.blixard_pool:
    name: nas
    state: absent
"""

RETURN = r"""
pool:
  description: The pool after the task. Null if the pool is absent.
  type: dict
  returned: success
  contains:
    spec:
      description: The definition.
      type: dict
      sample: {name: nas, path: /mnt/nas, shared: true}
    nodes:
      description: The state of the pool on each node.
      type: list
      elements: dict
      contains:
        node:
          description: Name of the node.
          type: str
        problem:
          description: Why the node cannot use the pool. Empty if it can.
          type: str
        size_mib:
          description: Size of the file system.
          type: int
        free_mib:
          description: Free space in the file system.
          type: int
        file_system:
          description: Type of the file system.
          type: str
          sample: nfs4
        mount_options:
          description: Options of the mount, without addresses, paths and credentials.
          type: list
          elements: str
          sample: [rw, vers=4.2, hard]
        fencing:
          description:
            - Whether the mount is V(safe), V(unsafe) or V(unverified) for automatic failover. V(none) in a local pool.
          type: str
        fencing_reason:
          description: The cause and the remedy, if the mount is unsafe or unverified.
          type: str
        advice:
          description: A recommendation for the mount that does not affect its safety.
          type: str
    disks:
      description: Number of root disks and volumes in the pool.
      type: int
    used_mib:
      description: Total size of those disks, by tenant.
      type: dict
msg:
  description: A short summary.
  type: str
  returned: always
  sample: pool nas created
error:
  description: Details of the error, with the keys of RV(blixard.core.blixard_vm#module:error).
  type: dict
  returned: failure
"""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.blixard.core.plugins.module_utils._argspec import POOL
from ansible_collections.blixard.core.plugins.module_utils._module import run_and_exit
from ansible_collections.blixard.core.plugins.module_utils._pools import ensure


def main() -> None:
    module = AnsibleModule(supports_check_mode=True, **POOL)
    run_and_exit(module, ensure, module.check_mode)


if __name__ == "__main__":
    main()
