#!/usr/bin/python

# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
module: blixard_vms
short_description: Manage a set of virtual machines of a Blixard cluster
version_added: "0.9.0"
description:
  - Creates, changes and deletes many VMs in one task, several at a time. Each is handled as
    M(blixard.core.blixard_vm) does it.
  - With O(purge), VMs that have the labels of O(selector) and are not listed are deleted.
options:
  defaults:
    description:
      - Options for every VM that does not set them itself. Labels are merged, other options are replaced
        whole.
      - A VM with a state of its own other than V(started) does not inherit O(defaults.wait_for) and
        O(defaults.wait_for_console).
    type: dict
    suboptions: &per_vm
      state:
        description: See O(blixard.core.blixard_vm#module:state).
        type: str
        choices: [present, absent, started, stopped, paused, restarted]
      image:
        description: See O(blixard.core.blixard_vm#module:image).
        type: str
      tenant:
        description: See O(blixard.core.blixard_vm#module:tenant).
        type: str
      vcpus:
        description: See O(blixard.core.blixard_vm#module:vcpus).
        type: int
      memory:
        description: See O(blixard.core.blixard_vm#module:memory).
        type: str
      disk:
        description: See O(blixard.core.blixard_vm#module:disk).
        type: str
      nics:
        description: See O(blixard.core.blixard_vm#module:nics).
        type: list
        elements: dict
        suboptions:
          network:
            description: See O(blixard.core.blixard_vm#module:nics[].network).
            type: str
            default: user
          mac:
            description: See O(blixard.core.blixard_vm#module:nics[].mac).
            type: str
          address:
            description: See O(blixard.core.blixard_vm#module:nics[].address).
            type: str
          forwards:
            description: See O(blixard.core.blixard_vm#module:nics[].forwards).
            type: list
            elements: dict
            version_added: "0.9.0"
            suboptions:
              host_port:
                description: See O(blixard.core.blixard_vm#module:nics[].forwards[].host_port).
                type: int
                required: true
              guest_port:
                description: See O(blixard.core.blixard_vm#module:nics[].forwards[].guest_port).
                type: int
                required: true
              host_address:
                description: See O(blixard.core.blixard_vm#module:nics[].forwards[].host_address).
                type: str
                default: 127.0.0.1
      description:
        description: See O(blixard.core.blixard_vm#module:description).
        type: str
      labels:
        description: See O(blixard.core.blixard_vm#module:labels).
        type: dict
      hostname:
        description: See O(blixard.core.blixard_vm#module:hostname).
        type: str
      ssh_keys:
        description: See O(blixard.core.blixard_vm#module:ssh_keys).
        type: list
        elements: str
      password:
        description: See O(blixard.core.blixard_vm#module:password).
        type: str
      packages:
        description: See O(blixard.core.blixard_vm#module:packages).
        type: list
        elements: str
      user_data:
        description: See O(blixard.core.blixard_vm#module:user_data).
        type: str
      network_config:
        description: See O(blixard.core.blixard_vm#module:network_config).
        type: str
      firmware:
        description: See O(blixard.core.blixard_vm#module:firmware).
        type: str
        choices: [bios, uefi]
      graphics:
        description: See O(blixard.core.blixard_vm#module:graphics).
        type: str
        choices: [none, vnc]
      os:
        description: See O(blixard.core.blixard_vm#module:os).
        type: str
        choices: [other, linux, windows-10, windows-11, windows-server]
        version_added: 0.9.0
      disk_bus:
        description: See O(blixard.core.blixard_vm#module:disk_bus).
        type: str
        choices: [virtio, sata, scsi]
        version_added: 0.9.0
      nic_model:
        description: See O(blixard.core.blixard_vm#module:nic_model).
        type: str
        choices: [virtio, e1000, e1000e, vmxnet3, rtl8139]
        version_added: 0.9.0
      clock:
        description: See O(blixard.core.blixard_vm#module:clock).
        type: str
        choices: [utc, local]
        version_added: 0.9.0
      tpm:
        description: See O(blixard.core.blixard_vm#module:tpm).
        type: bool
        version_added: 0.9.0
      secure_boot:
        description: See O(blixard.core.blixard_vm#module:secure_boot).
        type: bool
        version_added: 0.9.0
      hyperv:
        description: See O(blixard.core.blixard_vm#module:hyperv).
        type: bool
        version_added: 0.9.0
      drivers:
        description: See O(blixard.core.blixard_vm#module:drivers).
        type: str
        version_added: 0.9.0
      max_vcpus:
        description: See O(blixard.core.blixard_vm#module:max_vcpus).
        type: int
      max_memory:
        description: See O(blixard.core.blixard_vm#module:max_memory).
        type: str
      disks:
        description: See O(blixard.core.blixard_vm#module:disks).
        type: list
        elements: dict
        suboptions:
          volume:
            description: See O(blixard.core.blixard_vm#module:disks[].volume).
            type: str
            required: true
          size:
            description: See O(blixard.core.blixard_vm#module:disks[].size).
            type: str
          read_only:
            description: See O(blixard.core.blixard_vm#module:disks[].read_only).
            type: bool
            default: false
      cdrom:
        description: See O(blixard.core.blixard_vm#module:cdrom).
        type: str
      autostart:
        description: See O(blixard.core.blixard_vm#module:autostart).
        type: str
        choices: [previous, always, never]
      autostart_order:
        description: See O(blixard.core.blixard_vm#module:autostart_order).
        type: int
      autostart_delay:
        description: See O(blixard.core.blixard_vm#module:autostart_delay).
        type: int
      placement:
        description: See O(blixard.core.blixard_vm#module:placement).
        type: dict
        suboptions:
          apart:
            description: See O(blixard.core.blixard_vm#module:placement.apart).
            type: list
            elements: str
            default: []
          together:
            description: See O(blixard.core.blixard_vm#module:placement.together).
            type: list
            elements: str
            default: []
          prefer_apart:
            description: See O(blixard.core.blixard_vm#module:placement.prefer_apart).
            type: list
            elements: str
            default: []
          prefer_together:
            description: See O(blixard.core.blixard_vm#module:placement.prefer_together).
            type: list
            elements: str
            default: []
          node_labels:
            description: See O(blixard.core.blixard_vm#module:placement.node_labels).
            type: dict
            default: {}
      protect:
        description: See O(blixard.core.blixard_vm#module:protect).
        type: dict
        version_added: "0.10.0"
        suboptions:
          copies:
            description: See O(blixard.core.blixard_vm#module:protect.copies).
            type: int
            default: 1
          every:
            description: See O(blixard.core.blixard_vm#module:protect.every).
            type: str
            default: 1m
      quiesce_replicas:
        description: See O(blixard.core.blixard_vm#module:quiesce_replicas).
        type: str
        choices: [auto, never]
        version_added: "0.11.0"
      quiesce_backups:
        description: See O(blixard.core.blixard_vm#module:quiesce_backups).
        type: str
        choices: [auto, never]
        version_added: "0.11.0"
      force:
        description: See O(blixard.core.blixard_vm#module:force).
        type: bool
      stop_timeout:
        description: See O(blixard.core.blixard_vm#module:stop_timeout).
        type: int
      wait_for:
        description: See O(blixard.core.blixard_vm#module:wait_for).
        type: list
        elements: str
        choices: [running, stopped, defined, absent, address, console, paused, agent, detached]
      wait_for_console:
        description: See O(blixard.core.blixard_vm#module:wait_for_console).
        type: str
      node:
        description: See O(blixard.core.blixard_vm#module:node).
        type: str
      clone_of:
        description: See O(blixard.core.blixard_vm#module:clone_of).
        type: str
      from_snapshot:
        description: See O(blixard.core.blixard_vm#module:from_snapshot).
        type: str
        version_added: "0.9.0"
  vms:
    description: The VMs. Work on them begins in this order.
    type: list
    elements: dict
    required: true
    suboptions:
      <<: *per_vm
      name:
        description: Name of the VM.
        type: str
        required: true
  selector:
    description: Labels that mark the set. Every listed VM gets them in addition to its own.
    type: dict
  purge:
    description:
      - Delete the VMs that have all labels of O(selector) and are not in O(vms), with their root disks. An
        empty O(vms) deletes the whole set.
      - This happens last, and only if no listed VM has failed.
      - O(defaults.tenant) limits it to one tenant. O(defaults.force) and O(defaults.stop_timeout) apply.
    type: bool
    default: false
  concurrency:
    description: How many VMs are handled at a time, waiting included. From 1 to 64.
    type: int
    default: 8
  fail_fast:
    description:
      - Skip the remaining VMs after the first failure. Otherwise that happens only if the cluster is
        unavailable. The task fails either way.
    type: bool
    default: false
  wait:
    description: Wait until each VM has reached its state.
    type: bool
    default: true
  wait_timeout:
    description: Seconds to wait for each VM.
    type: float
    default: 300.0
attributes:
  check_mode:
    support: full
    details: Each VM is planned alone, so placement and quotas do not count the other new ones.
  diff_mode:
    support: full
  action:
    support: full
extends_documentation_fragment:
  - blixard.core.attributes
  - blixard.core.connection
author:
  - Blixard contributors (@blixard)
seealso:
  - module: blixard.core.blixard_vm
  - module: blixard.core.blixard_vm_info
"""

EXAMPLES = r"""
- name: Run exactly these web servers
  blixard.core.blixard_vms:
    selector: {set: web}
    purge: true
    defaults:
      state: started
      image: tiny-debian:1
      memory: 128MiB
    vms:
      - name: web1
      - name: web2
        vcpus: 2

- name: Restart them one at a time
  blixard.core.blixard_vms:
    concurrency: 1
    fail_fast: true
    defaults:
      state: restarted
      wait_for: [agent]
    vms:
      - name: web1
      - name: web2
"""

RETURN = r"""
vms:
  description:
    - A result for each item of O(vms), in order. It also has the other return values of
      M(blixard.core.blixard_vm), except the diff.
  type: list
  returned: success, or when a VM failed
  elements: dict
  contains:
    name:
      description: Name of the VM.
      type: str
      sample: web1
    changed:
      description: Whether it changed.
      type: bool
    failed:
      description: Whether it failed.
      type: bool
    skipped:
      description: Whether it was skipped after a failure.
      type: bool
    msg:
      description: What happened.
      type: str
      sample: web1 started on node1 in 0.6 s
    vm:
      description: See RV(blixard.core.blixard_vm#module:vm).
      type: dict
      returned: success
purged:
  description: A result like those in RV(vms) for each VM that O(purge) selected.
  type: list
  returned: success, or when a VM failed
  elements: dict
msg:
  description: A short summary.
  type: str
  returned: always
  sample: 2 VMs changed, 1 VM purged
error:
  description: The error, with the keys of RV(blixard.core.blixard_vm#module:error).
  type: dict
  returned: failure
"""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.blixard.core.plugins.module_utils._argspec import VMS
from ansible_collections.blixard.core.plugins.module_utils._module import finish
from ansible_collections.blixard.core.plugins.module_utils._vms import ensure


def main() -> None:
    module = AnsibleModule(supports_check_mode=True, **VMS)
    finish(module, ensure, module.check_mode)


if __name__ == "__main__":
    main()
