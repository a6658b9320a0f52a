#!/usr/bin/python

# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
module: blixard_node_health_info
short_description: Compare the health of a Blixard node with an earlier state
version_added: "0.18.0"
description:
  - Returns the state of a node's networks, pools, backup stores, KVM, watchdog and devices, and the problems that
    maintenance of its host can cause.
  - With O(baseline), waits until nothing is worse than in the baseline. Remaining differences are returned in
    RV(regressions), and do not fail the task.
  - Call the node's own daemon, because only that daemon knows whether its reports are current.
options:
  name:
    description: Name of the node.
    type: str
    required: true
  baseline:
    description: RV(health) of an earlier task.
    type: dict
  scope:
    description:
      - V(host) compares the host's components and problems, after the node has checked them again.
      - V(protection) compares the replicas and the high availability of all VMs, which may recover only when the node
        is active.
      - V(in_service) is like V(host), for a node that has passed that comparison while other hosts are in maintenance. It
        uses the node's latest reports, and omits network paths, relays and disk space.
    type: str
    choices: [host, protection, in_service]
    default: host
  inspect_host:
    description:
      - Also read the working ports, the MTU and the speed of the links, the software RAID arrays and the failed systemd units.
      - The module reads them on the host of the task, which must be the node's host.
    type: bool
    default: false
    version_added: 0.19.0
  findings:
    description: The output of C(blixard doctor --output json) on the host, to compare the installed software as well.
    type: list
    elements: dict
    default: []
  accept:
    description: The IDs of the regressions to ignore.
    type: list
    elements: str
    default: []
  wait_timeout:
    description: Seconds to wait. The task fails if the node has not checked its host again by then.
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
  - module: blixard.core.blixard_node
"""

EXAMPLES = r"""
- name: Record the health of node1 before its maintenance
  blixard.core.blixard_node_health_info:
    name: node1
  register: before

- name: Fail if node1 is worse than before
  blixard.core.blixard_node_health_info:
    name: node1
    baseline: "{{ before.health }}"
  register: after
  failed_when: after is failed or after.regressions | length > 0
"""

RETURN = r"""
health:
  description: The value for O(baseline). Its keys can change between versions.
  returned: success
  type: dict
regressions:
  description: What is worse than in O(baseline).
  returned: success
  type: list
  elements: dict
  contains:
    id:
      description: The value for O(accept).
      type: str
      sample: pool/nas
    message:
      description: The difference.
      type: str
      sample: missing or unusable on the host
msg:
  description: A short summary.
  returned: always
  type: str
  sample: no regressions
error:
  description: Details of the error.
  returned: failure
  type: dict
  contains:
    code:
      description: Error code of the API.
      type: str
      sample: not_found
    message:
      description: Human-readable error message. The wording can change between versions.
      type: str
      sample: there is no node node9
    field:
      description: The request field or option that caused the error.
      type: str
      sample: ""
    reason:
      description:
        - Machine-readable cause of the error, such as V(not_ready), V(node_full) or V(fencing_required).
          Use this value in conditions instead of matching the message.
        - The meaning of a value never changes. Later versions add values.
      returned: when the daemon reports a reason
      type: str
      version_added: 0.11.0
    retry_after:
      description: Seconds to wait before a retry, if the API provides a value.
      type: float
    endpoint:
      description: The endpoint that returned the error. Empty if no endpoint was called.
      type: str
      sample: unix:///run/blixard/api.sock
"""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.blixard.core.plugins.module_utils._argspec import NODE_HEALTH_INFO
from ansible_collections.blixard.core.plugins.module_utils._module import run_and_exit
from ansible_collections.blixard.core.plugins.module_utils._node_health import info


def main():
    module = AnsibleModule(supports_check_mode=True, **NODE_HEALTH_INFO)
    run_and_exit(module, info)


if __name__ == "__main__":
    main()
