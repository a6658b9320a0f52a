#!/usr/bin/python

# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
module: blixard_bmc
short_description: Manage the BMC of a Blixard node
version_added: "0.12.0"
description:
  - Sets the baseboard management controller (BMC) that confirms that a failed host is off, which
    shortens an automatic failover. On a pool whose locks cannot fence, such as OCFS2, an automatic
    failover needs a BMC with O(power_off). Requires the admin role.
  - The cluster uses a BMC only after the BMC has reported the host's own UUID or serial number.
  - The task replaces all settings, so an omitted option returns to its default, with a warning.
  - Every voter needs the fence agents; see the variable C(blixard_fence_agents) of the role C(blixard.core.node).
options:
  name:
    description: Name of the node.
    type: str
    required: true
  state:
    description: V(absent) removes the BMC and its stored password.
    type: str
    choices: [present, absent]
    default: present
  agent:
    description: How the power is controlled, with C(fence_redfish), which is the default, or with C(ipmitool).
    type: str
    choices: [redfish, ipmilan]
  address:
    description: Host name or IP address of the BMC. Required with O(state=present).
    type: str
  port:
    description: Port of the BMC. The default, V(0), selects 443 for Redfish and 623 for IPMI.
    type: int
  username:
    description: Account on the BMC. Required with O(state=present).
    type: str
  password:
    description:
      - Password of the account. The cluster stores it encrypted and never returns it.
      - Required for a new BMC, and to change any option other than O(power_off).
    type: str
  system_uri:
    description: Path of the host's system, such as V(/redfish/v1/Systems/1). Required for Redfish.
    type: str
  ca_certificate:
    description: For Redfish, the certificate to trust instead of the system's CAs, as PEM text.
    type: str
  insecure:
    description: >-
      For Redfish, do not verify the BMC's certificate. An attacker on the network can then read the
      password, and cause a split brain with a false answer. The default is V(false).
    type: bool
  cipher_suite:
    description: For IPMI, the cipher suite. The default, V(0), leaves the choice to ipmitool.
    type: int
  power_off:
    description: >-
      Allow the leader to cut the power if the host loses its lease, and has no watchdog or has armed
      VMs on a pool such as OCFS2. This also stops the host's VMs that have no high availability.
      The default is V(false).
    type: bool
  wait:
    description: >-
      If the BMC is not verified, run its check, and fail if the check fails. The settings are kept
      in that case. Check mode does not contact the BMC.
    type: bool
    default: true
  wait_timeout:
    description: Seconds to wait for the check, at most 600.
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
"""

EXAMPLES = r"""
- name: Let the cluster read the power state of node1
  blixard.core.blixard_bmc:
    name: node1
    address: bmc1.example.com
    username: blixard
    password: "{{ vault_bmc_password }}"
    system_uri: /redfish/v1/Systems/1

- name: Remove the BMC of node2
  blixard.core.blixard_bmc:
    name: node2
    state: absent
"""

RETURN = r"""
bmc:
  description: The BMC after the task. Null if the node has none.
  type: dict
  returned: success
  contains:
    node:
      description: Name of the node.
      type: str
    settings:
      description: The options of the task that describe the BMC, without the password.
      type: dict
    state:
      description: V(verified), V(unverified), V(unreachable) or V(mismatch).
      type: str
    message:
      description: Why the BMC is not verified, or why its newest check was skipped.
      type: str
    hardware_id:
      description: The UUID or serial number on which the BMC and the host agreed.
      type: str
    checked_at_ms:
      description: Time of the newest check, as Unix time in milliseconds.
      type: int
    checked_by:
      description: The node that ran that check.
      type: str
msg:
  description: A short summary.
  type: str
  returned: always
  sample: BMC of node1 created
error:
  description: Details of the error, with the keys of RV(blixard.core.blixard_vm#module:error).
  type: dict
  returned: failure
"""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.blixard.core.plugins.module_utils._argspec import BMC
from ansible_collections.blixard.core.plugins.module_utils._bmc import ensure
from ansible_collections.blixard.core.plugins.module_utils._module import run_and_exit


def main() -> None:
    module = AnsibleModule(supports_check_mode=True, **BMC)
    run_and_exit(module, ensure, module.check_mode)


if __name__ == "__main__":
    main()
