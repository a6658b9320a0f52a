#!/usr/bin/python

# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
module: blixard_cluster_info
short_description: Show the status and settings of a Blixard cluster
version_added: "0.9.0"
description:
  - Returns the leader, members, versions, totals and cluster-wide settings.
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
  - module: blixard.core.blixard_cluster
  - module: blixard.core.blixard_node_info
"""

EXAMPLES = r"""
- name: Get the cluster status
  blixard.core.blixard_cluster_info:
  register: status

- name: Check that all nodes run the same version
  ansible.builtin.assert:
    that: status.cluster.versions | length == 1
"""

RETURN = r"""
cluster:
  description: The cluster status.
  type: dict
  returned: success
  contains:
    cluster_id:
      description: ID of the cluster.
      type: str
    leader:
      description: Name of the leader.
      type: str
    version:
      description: Version of the node that answered.
      type: str
    versions:
      description: The different versions that nodes run.
      type: list
      elements: str
    level:
      description: Feature level that all members support.
      type: int
    can_miss:
      description: Number of additional voters that can fail before the cluster loses quorum.
      type: int
    applied_index:
      description: Position in the replicated log.
      type: int
    nodes:
      description: The nodes, with their state and load.
      type: list
      elements: dict
    members:
      description: The members, with their role, state, peer ID and relays.
      type: list
      elements: dict
    vms:
      description: Number of VMs.
      type: int
    vms_running:
      description: Number of running VMs.
      type: int
    images:
      description: Number of images.
      type: int
    old_disks:
      description: Number of old disks that VMs left on their former hosts after a failover.
      type: int
      version_added: "0.10.0"
    old_disk_bytes:
      description: Total size of the old disks in bytes.
      type: int
      version_added: "0.10.0"
    split_brains:
      description: Number of old disks whose guests kept running after the failover.
      type: int
      version_added: "0.11.0"
    damaged_backups:
      description: Number of backups that are known to be damaged, in the stores of the node that answers.
      type: int
      version_added: "0.11.0"
    ca_sha256:
      description: Fingerprint of the cluster's CA.
      type: str
placement:
  description: The placement rules, with the keys of O(blixard.core.blixard_cluster#module:placement).
  type: dict
  returned: success
  sample: {strategy: most_free, memory_overcommit: 1.0, cpu_overcommit: 16.0, host_memory: 512, free_disk: 5.0, enforce: true}
images:
  description: The image rules, with the keys of O(blixard.core.blixard_cluster#module:images).
  type: dict
  returned: success
  sample: {replicas: 1, predict: true, unused_days: 0, versions: 0, streaming: false}
platform:
  description: The CPU baseline, which is the machine type and CPU model of new VMs.
  type: dict
  returned: success
  contains:
    current:
      description: The current baseline. Null until the first VM is created.
      type: dict
    newest:
      description: The baseline that raising it would select. Null if no newer baseline is available.
      type: dict
msg:
  description: A short summary.
  type: str
  returned: always
  sample: 3 nodes, 12 VMs, leader node1
error:
  description: Details of the error, with the keys of RV(blixard.core.blixard_vm#module:error).
  type: dict
  returned: failure
"""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.blixard.core.plugins.module_utils._argspec import CLUSTER_INFO
from ansible_collections.blixard.core.plugins.module_utils._cluster import info
from ansible_collections.blixard.core.plugins.module_utils._module import run_and_exit


def main() -> None:
    module = AnsibleModule(supports_check_mode=True, **CLUSTER_INFO)
    run_and_exit(module, info)


if __name__ == "__main__":
    main()
