#!/usr/bin/python

# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
module: blixard_volume
short_description: Manage a volume of a Blixard cluster
version_added: "0.2.0"
description:
  - Creates, grows or deletes a volume. A volume is a disk that exists independently of the VMs that
    it is attached to.
  - M(blixard.core.blixard_vm) attaches volumes with its option
    O(blixard.core.blixard_vm#module:disks). The volume then moves to the node of that VM.
options:
  name:
    description: Name of the volume, a DNS label.
    type: str
    required: true
  state:
    description:
      - V(present) ensures that the volume exists. A new volume requires O(size).
      - V(absent) deletes the volume and its data. This fails while the volume is attached to a VM,
        or while a guest has not released it.
    type: str
    choices: [present, absent]
    default: present
  size:
    description:
      - Size in MiB or with a unit, such as V(10GiB). A volume can grow but cannot shrink. A running
        guest sees the new size immediately.
      - If omitted, an existing volume keeps its size.
    type: str
  pool:
    description:
      - Storage pool of the volume, or V(default) for the node's data directory.
      - A change moves the volume in the background, also while a guest uses it.
    type: str
    version_added: "0.13.0"
  node:
    description:
      - Node of the volume while it is detached. A change moves the volume in the background. An attached
        volume stays with its VM, with a warning.
      - If omitted, a new volume follows its first VM. Otherwise, a new VM with this volume prefers this node.
    type: str
    version_added: "0.19.0"
  deletion_protection:
    description:
      - Refuse to delete the volume, or to replace it from a backup. If omitted, an existing volume
        keeps its setting.
      - To delete a protected volume, set V(false) in an earlier task.
    type: bool
    version_added: "0.14.0"
  tenant:
    description:
      - Tenant that owns the volume. The default for a new volume is the token's tenant, or
        V(default).
      - This module cannot change the tenant. The volume can be attached only to VMs of the same
        tenant.
    type: str
    version_added: "0.4.0"
  wait:
    description: Wait until the node has created, grown or removed the volume.
    type: bool
    default: true
  wait_for_move:
    description: With O(wait), also wait until the volume is in its requested pool and on its requested node.
    type: bool
    default: false
    version_added: "0.14.0"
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
  - module: blixard.core.blixard_vm
"""

EXAMPLES = r"""
- name: Create a volume
  blixard.core.blixard_volume:
    name: data
    size: 10GiB

- name: Attach the volume to a running or stopped VM
  blixard.core.blixard_vm:
    name: web1
    disks:
      - volume: data

- name: Grow the volume while the guest runs
  blixard.core.blixard_volume:
    name: data
    size: 20GiB

- name: Detach the volume
  blixard.core.blixard_vm:
    name: web1
    disks: []

- name: Delete the volume
  blixard.core.blixard_volume:
    name: data
    state: absent
"""

RETURN = r"""
volume:
  description: The volume after the task, as returned by the API. Null if the volume is absent.
  returned: success
  type: dict
  sample:
    name: data
    uuid: 0199f3f2-6f5c-5a31-9c54-0d6f1c0a4b11
    node: demo1
    size_mib: 10240
    seen_mib: 10240
    state: ready
    message: ""
    attached_to: web1
    revision: 1
    created_at_ms: 1790000000000
actions:
  description: The actions that the cluster performs, or would perform in check mode.
  returned: success
  type: list
  elements: str
  sample: [create]
diff:
  description: The volume's desired state before and after the task, as YAML.
  returned: success
  type: dict
msg:
  description: A short summary.
  returned: always
  type: str
  sample: data created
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
      sample: "9 MiB is smaller than volume data (10 MiB): a volume cannot shrink"
    field:
      description: The request field or option that caused the error.
      type: str
      sample: size_mib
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
from ansible_collections.blixard.core.plugins.module_utils._argspec import VOLUME
from ansible_collections.blixard.core.plugins.module_utils._module import run_and_exit
from ansible_collections.blixard.core.plugins.module_utils._volume import ensure


def main():
    module = AnsibleModule(supports_check_mode=True, **VOLUME)
    run_and_exit(module, ensure, module.check_mode)


if __name__ == "__main__":
    main()
