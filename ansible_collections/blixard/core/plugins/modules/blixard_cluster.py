#!/usr/bin/python

# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
module: blixard_cluster
short_description: Manage the settings of a Blixard cluster
version_added: "0.9.0"
description:
  - Sets the VM placement rules and image replication rules, raises the CPU baseline of new VMs, and
    rebalances the cluster. Omitted settings keep their values.
  - To form a cluster from hosts, use the role C(blixard.core.cluster).
options:
  placement:
    description: >-
      Capacity limits of nodes, the strategy that selects a node for a new VM, and load balancing.
      Changing the limits or the strategy does not migrate any VM.
    type: dict
    suboptions:
      strategy:
        description: Prefer the node with the most free memory, the least free memory, or the fewest VMs.
        type: str
        choices: [most_free, least_free, spread]
      memory_overcommit:
        description: Total guest memory allowed on a node, as a multiple of the node's memory.
        type: float
      cpu_overcommit:
        description: Virtual CPUs allowed per physical CPU.
        type: float
      host_memory:
        description: Memory reserved for the host on each node, in MiB or with a unit, such as V(2GiB).
        type: str
      free_disk:
        description: Percentage of each node's disk to keep free, at most 90.
        type: float
      enforce:
        description: Reject VMs that exceed the capacity limits. If V(false), such VMs only cause a warning.
        type: bool
      balance_mode:
        description: >-
          Load balancing. V(recommend) reports the migrations that would relieve overloaded nodes in
          RV(blixard.core.blixard_cluster_info#module:balancing). V(automatic) also starts them. A new
          cluster has V(disabled).
        type: str
        choices: [disabled, recommend, automatic]
        version_added: "0.16.0"
      balance_threshold:
        description: Sustained CPU or memory usage in percent from which a node is overloaded, from 20 to 100.
        type: int
        version_added: "0.16.0"
      balance_moves_per_hour:
        description: Maximum number of automatic migrations per hour in the cluster, from 1 to 60.
        type: int
        version_added: "0.16.0"
  images:
    description: Rules for image replicas.
    type: dict
    suboptions:
      replicas:
        description: Number of replicas of each image.
        type: int
      predict:
        description: Prefetch images that a node is likely to need.
        type: bool
      unused_days:
        description: Remove a surplus replica after this many days without use. V(0) means never.
        type: int
      versions:
        description: Remove a surplus replica when the image has this many newer versions. V(0) means never.
        type: int
      streaming:
        description: >-
          Start a new VM while its node is still fetching the image, unless the VM sets
          O(blixard.core.blixard_vm#module:image_streaming).
        type: bool
        version_added: "0.12.0"
  raise_platform:
    description: >-
      Raise the CPU baseline, so that new VMs get the newest machine type and CPU model that all
      nodes support. Existing VMs are not changed.
    type: bool
    default: false
  balance:
    description: >-
      Migrate VMs until the allocated memory is even. If a rebalance is already in progress, the task
      waits for it.
    type: bool
    default: false
  by_load:
    description: >-
      Make O(balance) relieve the nodes with a sustained high CPU or memory usage, instead of evening
      out the allocated memory.
    type: bool
    default: false
    version_added: "0.16.0"
  moves:
    description: Maximum number of migrations of O(balance). V(0) allows all that improve the balance.
    type: int
    default: 0
    version_added: "0.12.0"
  wait:
    description: Wait for the migrations of O(balance), and fail if one of them fails.
    type: bool
    default: true
  wait_timeout:
    description: Seconds to wait before the task fails.
    type: float
    default: 604800.0
attributes:
  check_mode:
    support: full
    details: >-
      The cluster does not validate image rules in check mode. O(balance) is planned with the
      current rules.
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
  - module: blixard.core.blixard_cluster_info
  - module: blixard.core.blixard_node
"""

EXAMPLES = r"""
- name: Spread VMs across nodes and remove unused image replicas
  blixard.core.blixard_cluster:
    placement:
      strategy: spread
      cpu_overcommit: 8
    images:
      unused_days: 30

- name: Recommend migrations away from overloaded nodes
  blixard.core.blixard_cluster:
    placement:
      balance_mode: recommend
      balance_threshold: 75

- name: Rebalance the cluster
  blixard.core.blixard_cluster:
    balance: true
"""

RETURN = r"""
placement:
  description: The placement rules, with the keys of O(blixard.core.blixard_cluster#module:placement).
  type: dict
  returned: success
  sample: {strategy: most_free, memory_overcommit: 1.0, cpu_overcommit: 16.0, host_memory: 512, free_disk: 5.0, enforce: true,
    balance_mode: disabled, balance_threshold: 80, balance_moves_per_hour: 4}
images:
  description: The image rules, with the keys of O(blixard.core.blixard_cluster#module:images).
  type: dict
  returned: success
  sample: {replicas: 1, predict: true, unused_days: 0, versions: 0, streaming: false}
operation:
  description:
    - The rebalance operation, as in RV(blixard.core.blixard_operation_info#module:operations). Null
      if no VM needs to migrate.
  type: dict
  returned: success
msg:
  description: A short summary.
  type: str
  returned: always
  sample: rules for placement updated
error:
  description: Details of the error, with the keys of RV(blixard.core.blixard_vm#module:error).
  type: dict
  returned: failure
"""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.blixard.core.plugins.module_utils._argspec import CLUSTER
from ansible_collections.blixard.core.plugins.module_utils._cluster import ensure
from ansible_collections.blixard.core.plugins.module_utils._module import run_and_exit


def main() -> None:
    module = AnsibleModule(supports_check_mode=True, **CLUSTER)
    run_and_exit(module, ensure, module.check_mode)


if __name__ == "__main__":
    main()
