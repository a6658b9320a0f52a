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
  - Returns the leader, members, versions, totals, problems and cluster-wide settings.
  - Without quorum, the task fails, and its result still has RV(problems).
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

- name: Show what to do about each critical problem
  ansible.builtin.debug:
    msg: "{{ item.summary }}: {{ item.remedy }}"
  loop: "{{ status.problems | selectattr('severity', '==', 'critical') }}"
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
      description: Number of additional voters whose daemons can stop before the cluster loses quorum. RV(fault_tolerance) also considers relays.
      type: int
    applied_index:
      description: Position in the replicated log.
      type: int
    nodes:
      description: The nodes, with their state and load.
      type: list
      elements: dict
    members:
      description: The members, with their role, state, address, standby addresses, peer ID and relays.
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
problems:
  description:
    - The problems that C(blixard status) lists, the most severe first. A token with tenants gets only the problems that concern them.
    - Null if a policy forbids listing problems.
  type: list
  elements: dict
  returned: success, and without quorum
  version_added: "0.14.0"
  contains:
    kind:
      description: The kind of problem. Together with the subject, it identifies the problem.
      type: str
      sample: pool_unavailable
    subject:
      description: V(cluster), or the type and name of a resource.
      type: str
      sample: pool/nas
    severity:
      description: V(critical), V(warning) or V(info).
      type: str
    summary:
      description: What is wrong.
      type: str
    detail:
      description: The cause, if it is known.
      type: str
    remedy:
      description: What to do.
      type: str
    node:
      description: The node that has the subject, if there is exactly one.
      type: str
    tenant:
      description: The tenant that owns the subject. Empty for a part of the cluster itself.
      type: str
omitted_problems:
  description: The number of problems beyond the first 100 of each kind, by kind.
  type: dict
  returned: success, and without quorum
  version_added: "0.14.0"
fault_tolerance:
  description: Which failures the quorum survives. Null with etcd, and if RV(problems) is null.
  type: dict
  returned: success
  version_added: "0.14.0"
  contains:
    spare_hosts:
      description: Number of additional hosts of voters or relays that can fail in the worst case.
      type: int
    critical_nodes:
      description: The nodes without whose host the cluster has no quorum.
      type: list
      elements: str
placement:
  description: The placement rules, with the keys of O(blixard.core.blixard_cluster#module:placement).
  type: dict
  returned: success
  sample: {strategy: most_free, memory_overcommit: 1.0, cpu_overcommit: 16.0, host_memory: 512, free_disk: 5.0, enforce: true,
    balance_mode: disabled, balance_threshold: 80, balance_moves_per_hour: 4}
balancing:
  description:
    - The status of load balancing. Null if the caller is restricted to tenants.
    - C(recommendations) and C(migrations), the latest automatic migrations, list each VM with its
      C(name), C(source), C(target) and C(reason).
  type: dict
  returned: success
  version_added: "0.16.0"
  sample: {at_ms: 1798761600000, message: no node is overloaded, loads: [{node: node1, cpu_percent: 31.5, memory_percent: 48.0}],
    unknown_nodes: [], overloaded_nodes: [], recommendations: [], moves_last_hour: 0, migrations: []}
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
