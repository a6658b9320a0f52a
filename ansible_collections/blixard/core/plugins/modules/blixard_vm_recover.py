#!/usr/bin/python

# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
module: blixard_vm_recover
short_description: Start a VM of a failed Blixard node from its copy
version_added: "0.10.0"
description:
  - Starts a VM on a node that keeps a copy of it, where its own host is off or has lost its disk.
  - What the guest wrote after that copy was taken is not in it. Whatever the old host still has of the disks is kept
    there until somebody deletes it with C(blixard vm old-disk delete).
  - A VM that was ordered off stays off.
options:
  name:
    description: Name of the VM.
    type: str
    required: true
  from_node:
    description: The node that has failed. A VM that is on another one is left alone, so the task can be repeated.
    type: str
    required: true
  node:
    description: The node whose copy is taken. By default the one with the newest.
    type: str
  host_is_off:
    description:
      - Says that the host of O(from_node) is known to be off. If it is not, two copies of the VM run.
      - It is needed where that node does not answer, and not where it answers and has lost the disk.
    type: bool
    default: false
  force:
    description: Start it there although its placement says otherwise.
    type: bool
    default: false
  wait:
    description: Wait until it runs.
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
  - Blixard contributors (@blixard)
seealso:
  - module: blixard.core.blixard_vm
  - module: blixard.core.blixard_vm_migrate
"""

EXAMPLES = r"""
- name: Find the VMs of the host that has burnt out
  blixard.core.blixard_vm_info:
    node: node3
  register: found

- name: Start each from its newest copy
  blixard.core.blixard_vm_recover:
    name: "{{ item }}"
    from_node: node3
    host_is_off: true
  loop: "{{ found.vms | map(attribute='spec.name') }}"
"""

RETURN = r"""
vm:
  description: The VM, with the keys of RV(blixard.core.blixard_vm#module:vm).
  type: dict
  returned: success
recovery:
  description: How the VM came to its node; null where that was no recovery.
  type: dict
  returned: success
  contains:
    source:
      description: The node that it was on.
      type: str
    target:
      description: The node whose copy was taken.
      type: str
    at_ms:
      description: When it was recovered, in milliseconds of Unix time.
      type: int
    copy_at_ms:
      description: When the copy was taken. What the guest wrote later is not in it.
      type: int
    starts:
      description: Whether its guest is to run.
      type: bool
    off_since:
      description: Whether the guest has been off since that copy, so that it lacks nothing.
      type: bool
    notes:
      description: What else is not in the copy, and what changes. Each is a warning of the task too.
      type: list
      elements: str
msg:
  description: A short summary.
  type: str
  returned: always
  sample: web1 was recovered on node2, from a copy that was 48 s old
error:
  description: The error, with the keys of RV(blixard.core.blixard_vm#module:error).
  type: dict
  returned: failure
"""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.blixard.core.plugins.module_utils._argspec import VM_RECOVER
from ansible_collections.blixard.core.plugins.module_utils._module import finish
from ansible_collections.blixard.core.plugins.module_utils._recover import ensure


def main() -> None:
    module = AnsibleModule(supports_check_mode=True, **VM_RECOVER)
    finish(module, ensure, module.check_mode)


if __name__ == "__main__":
    main()
