#!/usr/bin/python

# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
module: blixard_ha
short_description: Arm or disarm high availability in a Blixard cluster
version_added: "0.12.0"
description:
  - Suspends or resumes automatic failover in the whole cluster. Requires the admin role.
  - While the cluster is disarmed, no VM fails over and no guest is fenced. The VMs keep their
    option O(blixard.core.blixard_vm#module:ha).
options:
  state:
    description: V(disarmed) suspends automatic failover, and V(armed) resumes it.
    type: str
    choices: [armed, disarmed]
    required: true
  end_wait:
    description:
      - Stop waiting for the hosts that are missing since their shutdown or an outage of the whole cluster.
        Their VMs fail over as soon as the hosts are fenced, and lose the writes that their replicas lack.
      - Requires O(state=armed).
    type: bool
    default: false
    version_added: "0.17.0"
  wait:
    description: With O(state=disarmed), wait until every node has disarmed its VMs.
    type: bool
    default: true
  wait_timeout:
    description: Seconds to wait before the task fails.
    type: float
    default: 300.0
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
  - module: blixard.core.blixard_ha_info
  - module: blixard.core.blixard_vm_recover
"""

EXAMPLES = r"""
- name: Keep the guests running while the switches restart
  blixard.core.blixard_ha:
    state: disarmed

- name: Resume automatic failover
  blixard.core.blixard_ha:
    state: armed

- name: Fail over the VMs of a host that has not returned after a power cut
  blixard.core.blixard_ha:
    state: armed
    end_wait: true
"""

RETURN = r"""
status:
  description: The status after the task, with the keys of RV(blixard.core.blixard_ha_info#module:status).
  type: dict
  returned: success
msg:
  description: A short summary.
  type: str
  returned: always
  sample: high availability is disarmed
error:
  description: Details of the error, with the keys of RV(blixard.core.blixard_vm#module:error).
  type: dict
  returned: failure
"""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.blixard.core.plugins.module_utils._argspec import HA
from ansible_collections.blixard.core.plugins.module_utils._ha import ensure
from ansible_collections.blixard.core.plugins.module_utils._module import run_and_exit


def main() -> None:
    module = AnsibleModule(supports_check_mode=True, **HA)
    run_and_exit(module, ensure, module.check_mode)


if __name__ == "__main__":
    main()
