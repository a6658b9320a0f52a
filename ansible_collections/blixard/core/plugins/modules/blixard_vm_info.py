#!/usr/bin/python

# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
module: blixard_vm_info
short_description: List virtual machines of a Blixard cluster
version_added: "0.1.0"
description:
  - Returns the VMs that match all the filters given, in one call.
options:
  name:
    description: Name of a VM. No VM of that name is an empty list, not an error.
    type: str
  node:
    description: Only VMs on this node.
    type: str
  labels:
    description: Only VMs that carry all these labels.
    type: dict
  tenant:
    description: Only VMs of this tenant.
    type: str
    version_added: "0.11.0"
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
  - module: blixard.core.blixard_vm
"""

EXAMPLES = r"""
- name: List the web servers
  blixard.core.blixard_vm_info:
    labels:
      tier: web
  register: web

- name: Show where they run
  ansible.builtin.debug:
    msg: "{{ item.spec.name }} on {{ item.node }}: {{ item.status.state }}"
  loop: "{{ web.vms }}"
"""

RETURN = r"""
vms:
  description: The VMs, ordered by name.
  returned: success
  type: list
  elements: dict
  sample:
    -
      uuid: 0199f3f2-6f5c-7a31-9c54-0d6f1c0a4b11
      spec:
        name: web1
        description: ""
        labels: {tier: web}
        image: "tiny-debian:1"
        vcpus: 1
        memory_mib: 128
        disk_mib: 0
        nics: [{network: user, mac: "52:54:00:3f:1b:02"}]
        hostname: web1
        user_data: ""
        network_config: ""
        firmware: bios
        graphics: none
        max_vcpus: 0
        max_memory_mib: 0
      status:
        state: running
        message: ""
        addresses: ["10.0.2.15"]
        since_ms: 1790000000000
        reboot_required: false
        agent_connected: true
      node: demo1
      power: running
      image: "tiny-debian:1"
      image_sha256: 4be1c0ffee0000000000000000000000000000000000000000000000000000ff
      user_data_sha256: ""
      revision: 3
      created_at_ms: 1790000000000
msg:
  description: One line for people.
  returned: always
  type: str
  sample: 3 VMs
error:
  description: What the API said, when the task failed.
  returned: failure
  type: dict
  contains:
    code:
      description: Error code of the API.
      type: str
      sample: invalid_argument
    message:
      description: One sentence.
      type: str
      sample: "0 is too small: at least 1"
    field:
      description: The field of the request, or the option, that the error is about.
      type: str
      sample: spec.vcpus
    retry_after:
      description: Seconds after which to try again, if the API knows.
      type: float
    endpoint:
      description: Which endpoint said so; empty when none was asked.
      type: str
      sample: unix:///run/blixard/api.sock
"""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.blixard.core.plugins.module_utils._argspec import VM_INFO
from ansible_collections.blixard.core.plugins.module_utils._module import finish
from ansible_collections.blixard.core.plugins.module_utils._vm import info


def main():
    module = AnsibleModule(supports_check_mode=True, **VM_INFO)
    finish(module, info)


if __name__ == "__main__":
    main()
