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
  - Creates, changes or removes a storage pool, which holds root disks and volumes. The task warns about each node
    that cannot use the pool, or on which the pool is unsafe for automatic failover.
  - A directory pool is a file system. Mount the file system on the hosts first.
  - An RBD pool uses an existing Ceph cluster. The hosts need the variable C(blixard_ceph) of the role
    C(blixard.core.node). The task fails if Ceph rejects new connection settings, also in check mode.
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
  driver:
    description:
      - Whether the disks are files in a directory, or RBD images in Ceph. Cannot change.
      - A new pool is a directory pool unless this option is set.
    type: str
    choices: [directory, rbd]
    version_added: 0.16.0
  ceph_monitors:
    description: The addresses of Ceph's monitors, each with an optional port. Required for a new RBD pool.
    type: list
    elements: str
    version_added: 0.16.0
  ceph_pool:
    description: The name of the pool in Ceph. Required for a new RBD pool, and cannot change.
    type: str
    version_added: 0.16.0
  ceph_data_pool:
    description: The Ceph pool for the data of new disks, such as an erasure-coded pool. Cannot change once it is set.
    type: str
    version_added: 0.17.0
  ceph_namespace:
    description: The RBD namespace of the disks. Needs libvirt 11.6 or later on the pool's nodes. Cannot change.
    type: str
    version_added: 0.17.0
  ceph_secure:
    description:
      - Whether to insist on Ceph's secure mode, which encrypts all traffic.
      - A running guest follows a change when it is started again or migrated.
    type: bool
    version_added: 0.17.0
  ceph_user:
    description: The Ceph user, with or without the prefix C(client.). Required for a new RBD pool.
    type: str
    version_added: 0.16.0
  ceph_key:
    description:
      - The key of O(ceph_user), or a keyring that contains the key. Required for a new RBD pool and for a new user.
      - The cluster stores the key encrypted, and never returns it.
    type: str
    version_added: 0.16.0
  path:
    description: The mount point on each node. Required for a new directory pool, and cannot change.
    type: str
  shared:
    description:
      - Whether all nodes see the same files, as on NFS or CephFS. Cannot change.
      - A new directory pool is local unless this option is set. An RBD pool is always shared.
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

- name: Store disks in Ceph
  blixard.core.blixard_pool:
    name: ceph
    driver: rbd
    ceph_monitors: [192.0.2.1, 192.0.2.2, 192.0.2.3]
    ceph_pool: vms
    ceph_user: blixard
    ceph_key: "{{ vault_ceph_key }}"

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
          description: Size of the file system or of the Ceph pool.
          type: int
        free_mib:
          description: Free space in the file system or in the Ceph pool.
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
        empty:
          description: Whether the path is mounted and lacks the pool's files. See M(blixard.core.blixard_pool_accept_empty).
          type: bool
          version_added: "0.19.0"
        fencing_reason:
          description: The cause and the remedy, if the mount is unsafe or unverified.
          type: str
        advice:
          description: A recommendation for the mount that does not affect its safety.
          type: str
        warning:
          description: Why guests may stall although the node can use the pool, for example because Ceph is full.
          type: str
          version_added: 0.16.0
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
