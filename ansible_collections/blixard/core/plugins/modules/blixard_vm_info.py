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
  - Returns the VMs that match all the filters given.
  - The cluster never returns user data, so C(spec.user_data) is null for a VM that has any.
options:
  name:
    description: Only the VM with this name. The list is empty if there is none.
    type: str
  node:
    description: Only VMs on this node.
    type: str
  labels:
    description: Only VMs that have all of these labels.
    type: dict
  tenant:
    description: Only VMs of this tenant.
    type: str
    version_added: "0.11.0"
  usage:
    description:
      - Also return the CPU, memory, disk and network usage of each VM.
      - V(now) adds RV(vms[].usage). A range also adds RV(vms[].usage_history), with one more call
        for each VM.
    type: str
    choices: [now, hour, day, week, month, year]
    version_added: "0.12.0"
  space:
    description: Also return the space that each VM's disks, snapshots and replicas use, in RV(vms[].space).
    type: bool
    default: false
    version_added: "0.20.0"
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

- name: Show the node of each VM
  ansible.builtin.debug:
    msg: "{{ item.spec.name }} on {{ item.node }}: {{ item.status.state }}"
  loop: "{{ web.vms }}"

- name: Get the usage of web1 in the last week
  blixard.core.blixard_vm_info:
    name: web1
    usage: week
  register: web1

- name: Show the CPU usage in the busiest half hour
  ansible.builtin.debug:
    msg: "{{ web1.vms[0].usage_history.points | map(attribute='cpu_percent') | max | default(0) }}%"
"""

RETURN = r"""
vms:
  description:
    - The VMs, ordered by name.
    - C(status.ha) is null for a VM without high availability, and otherwise has the keys of
      RV(blixard.core.blixard_ha_info#module:status.vms). C(status.crash_restarts) counts the
      restarts after a crash. C(status.streaming) is true while the VM runs on an image that is
      still arriving.
    - C(status.backup.last) has the C(id), C(store) and C(at_ms) of the VM's last backup, or is null.
      C(status.backup.scheduled) tells whether a schedule backs up the VM, and
      C(status.backup.schedules) names the schedules that the caller can see.
  returned: success
  type: list
  elements: dict
  contains:
    usage:
      description:
        - The average usage during the newest sample of 10 seconds. Null if the VM is not running,
          has just started, or its node does not answer.
        - C(cpu_percent) is 100 if all C(cpus) were busy. C(memory_used_bytes) is the host memory
          that the VM occupies. The storage values are 0.
      returned: with O(usage)
      type: dict
      version_added: "0.12.0"
      sample:
        at_ms: 1790000000000
        node: demo1
        cpu_percent: 12.5
        cpus: 2
        memory_used_bytes: 803209216
        memory_total_bytes: 1073741824
        disk_read_bytes_per_second: 0
        disk_write_bytes_per_second: 40960
        cpu_wait_percent: 0.4
        network_receive_bytes_per_second: 1830
        network_transmit_bytes_per_second: 96214
        storage_used_bytes: 0
        storage_total_bytes: 0
    space:
      description:
        - An entry for the root disk and for each volume, snapshot and replica, largest first.
        - The C(used_bytes) of a disk include its snapshots. Those of a snapshot are what its deletion
          would free. They are unknown if C(measured_at_ms) is 0.
      returned: with O(space)
      type: list
      elements: dict
      version_added: "0.20.0"
      sample:
        - kind: volume
          vm: web1
          name: data
          tenant: default
          node: demo1
          pool: ""
          size_bytes: 10737418240
          used_bytes: 44040192
          measured_at_ms: 1790000000000
          created_at_ms: 1780000000000
    usage_history:
      description:
        - C(points) has the keys of RV(vms[].usage) for each step from C(start_ms) to C(end_ms) in
          which the VM ran, on any node.
        - C(missing_nodes) did not answer, so their points are missing.
      returned: if O(usage) is a range
      type: dict
      version_added: "0.12.0"
      sample: {start_ms: 1789996410000, end_ms: 1790000000000, step_seconds: 10, points: [], missing_nodes: []}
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
without_backup_schedule:
  description:
    - The names of those RV(vms) that no backup schedule selects, or only a paused one.
  returned: success
  type: list
  elements: str
  sample: [web1]
  version_added: "0.17.0"
msg:
  description: A short summary.
  returned: always
  type: str
  sample: 3 VMs
error:
  description: Details of the error.
  returned: failure
  type: dict
  contains:
    code:
      description: Error code of the API.
      type: str
      sample: invalid_argument
    message:
      description: Human-readable error message. The wording can change between versions.
      type: str
      sample: "0 is too small: at least 1"
    field:
      description: The request field or option that caused the error.
      type: str
      sample: spec.vcpus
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
from ansible_collections.blixard.core.plugins.module_utils._argspec import VM_INFO
from ansible_collections.blixard.core.plugins.module_utils._module import run_and_exit
from ansible_collections.blixard.core.plugins.module_utils._vm import info


def main():
    module = AnsibleModule(supports_check_mode=True, **VM_INFO)
    run_and_exit(module, info)


if __name__ == "__main__":
    main()
