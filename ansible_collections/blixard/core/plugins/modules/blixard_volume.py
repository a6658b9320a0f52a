#!/usr/bin/python

# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
module: blixard_volume
short_description: Manage one volume of a Blixard cluster
version_added: "0.2.0"
description:
  - Creates, grows or deletes a volume, a disk that outlives the VMs it is attached to.
  - M(blixard.core.blixard_vm) attaches volumes with its option O(blixard.core.blixard_vm#module:disks).
options:
  name:
    description: Name of the volume, a DNS label.
    type: str
    required: true
  state:
    description:
      - V(present) makes sure that the volume exists, which needs O(size) for a new one.
      - V(absent) deletes the volume with its data. That is refused while a VM has it, or while a
        guest has not let go of it.
    type: str
    choices: [present, absent]
    default: present
  size:
    description:
      - Size in MiB, or with a unit, as V(10GiB). A volume grows, which a running guest sees at once,
        and never shrinks.
      - Without it, the size of an existing volume stays as it is.
    type: str
  tenant:
    description:
      - Tenant that the volume belongs to. For a new one, the default is the token's own tenant, or V(default).
      - It cannot change. Only VMs of the same tenant can have the volume.
    type: str
    version_added: "0.4.0"
  wait:
    description: Wait until the node has made, grown or removed the volume.
    type: bool
    default: true
  wait_timeout:
    description: Seconds to wait for that before the task fails.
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
- name: Make a volume
  blixard.core.blixard_volume:
    name: data
    size: 10GiB

- name: Attach it to a VM, running or not
  blixard.core.blixard_vm:
    name: web1
    disks:
      - volume: data

- name: Grow it while the guest runs
  blixard.core.blixard_volume:
    name: data
    size: 20GiB

- name: Detach it
  blixard.core.blixard_vm:
    name: web1
    disks: []

- name: Delete it
  blixard.core.blixard_volume:
    name: data
    state: absent
"""

RETURN = r"""
volume:
  description: The volume after the task, as the API shows it; null when it is absent.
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
  description: What the cluster does, or in check mode would do.
  returned: success
  type: list
  elements: str
  sample: [create]
diff:
  description: The declared part of the volume before and after, as YAML texts.
  returned: success
  type: dict
msg:
  description: One line for people.
  returned: always
  type: str
  sample: data created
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
      sample: "9 MiB is smaller than volume data, 10 MiB: a volume only grows"
    field:
      description: The field of the request, or the option, that the error is about.
      type: str
      sample: size_mib
    retry_after:
      description: Seconds after which to try again, if the API knows.
      type: float
    endpoint:
      description: Which endpoint said so; empty when none was asked.
      type: str
      sample: unix:///run/blixard/api.sock
"""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.blixard.core.plugins.module_utils._argspec import VOLUME
from ansible_collections.blixard.core.plugins.module_utils._module import finish
from ansible_collections.blixard.core.plugins.module_utils._volume import ensure


def main():
    module = AnsibleModule(supports_check_mode=True, **VOLUME)
    finish(module, ensure, module.check_mode)


if __name__ == "__main__":
    main()
