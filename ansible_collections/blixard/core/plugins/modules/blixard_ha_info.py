#!/usr/bin/python

# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
module: blixard_ha_info
short_description: Show the high availability status and failover plan of a Blixard cluster
version_added: "0.12.0"
description:
  - Returns the nodes' leases and the protection of each VM with high availability.
  - Also simulates the loss of each host, and returns where each VM would start and how much work
    it would lose.
options:
  without:
    description: Simulate the loss of this node only. The default is each node in turn.
    type: str
  wait:
    description: Wait until RV(survives) is true, for example until new VMs have their first replica.
    type: bool
    default: false
  wait_timeout:
    description: Seconds to wait before the task fails. The error names the VMs that would stay down.
    type: float
    default: 300.0
attributes:
  check_mode:
    support: full
  diff_mode:
    support: none
  action:
    support: full
extends_documentation_fragment:
  - blixard.core.attributes
  - blixard.core.connection
author:
  - Blixard contributors (!UNKNOWN)
seealso:
  - module: blixard.core.blixard_ha
  - module: blixard.core.blixard_vm
"""

EXAMPLES = r"""
- name: Fail unless the VMs would survive the loss of node2
  blixard.core.blixard_ha_info:
    without: node2
  register: plan
  failed_when: plan is failed or not plan.survives

- name: Wait until all VMs with high availability are protected
  blixard.core.blixard_ha_info:
    wait: true
"""

RETURN = r"""
survives:
  description: Whether the cluster keeps its quorum and all VMs with high availability fail over, in each of RV(losses).
  type: bool
  returned: success
losses:
  description: The result of each simulated loss of a host.
  type: list
  elements: dict
  returned: success
  contains:
    node:
      description: The lost node.
      type: str
    survives:
      description: Whether the cluster keeps its quorum and all VMs of the node with high availability fail over.
      type: bool
    keeps_quorum:
      description: Whether the remaining voters form a quorum.
      type: bool
    vms:
      description: The node's VMs with high availability, each as in RV(status.vms).
      type: list
      elements: dict
    vms_without_ha:
      description: The names of the node's running VMs without high availability, which would stay down.
      type: list
      elements: str
status:
  description: The current status.
  type: dict
  returned: success
  contains:
    armed:
      description: False while automatic failover is suspended.
      type: bool
    voters:
      description: Number of voters, including a witness.
      type: int
    message:
      description: Why no VM can fail over automatically. Empty if VMs can.
      type: str
    nodes:
      description:
        - The lease and the watchdog of each node. C(message) says why a node cannot be fenced.
        - C(is_awaited) means that the host gets time to return, after its shutdown or an outage of the cluster.
      type: list
      elements: dict
      sample:
        - {name: node1, lease: active, renewed_at_ms: 1790000060000, lease_seconds: 30, watchdog_seconds: 15, armed_vms: 1, message: ""}
    vms:
      description:
        - The VMs with high availability. C(state) is V(protected), V(unprotected), V(failing_over)
          or V(waiting), and C(message) gives the reason.
        - C(target) is the node on which the VM would start, and C(loss_seconds) is the lag of the
          replica there.
        - C(failover_seconds) is the expected time until the guest starts. If that includes reading
          the whole replica or waiting for file locks, C(delay_reason) says why.
        - While the VM's host is missing, C(wait_seconds) is the time that is left until the failover.
      type: list
      elements: dict
      sample:
        - {name: web1, node: node1, state: protected, armed: true, target: node2, starts: true, loss_seconds: 12, max_loss_seconds: 150, message: ""}
msg:
  description: A short summary, which names the VMs that would stay down.
  type: str
  returned: always
  sample: 3 VMs with high availability would survive the loss of any one host
error:
  description: Details of the error, with the keys of RV(blixard.core.blixard_vm#module:error).
  type: dict
  returned: failure
"""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.blixard.core.plugins.module_utils._argspec import HA_INFO
from ansible_collections.blixard.core.plugins.module_utils._ha import info
from ansible_collections.blixard.core.plugins.module_utils._module import run_and_exit


def main() -> None:
    module = AnsibleModule(supports_check_mode=True, **HA_INFO)
    run_and_exit(module, info)


if __name__ == "__main__":
    main()
