#!/usr/bin/python

# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
module: blixard_deleted_vm_info
short_description: List the deleted VMs that a Blixard cluster retains
version_added: "0.14.0"
description:
  - Lists the deleted VMs, with their expiry and the space that they use.
options:
  name:
    description: Only the deleted VMs of this name.
    type: str
  node:
    description: Only the deleted VMs on this node.
    type: str
  tenant:
    description: Only the deleted VMs of this tenant.
    type: str
attributes:
  check_mode:
    support: full
  diff_mode:
    support: N/A
    details: This module changes nothing.
  action:
    support: full
extends_documentation_fragment:
  - blixard.core.attributes
  - blixard.core.connection
author:
  - Blixard contributors (!UNKNOWN)
seealso:
  - module: blixard.core.blixard_deleted_vm
"""

EXAMPLES = r"""
- name: List the deleted VMs
  blixard.core.blixard_deleted_vm_info:
  register: found
"""

RETURN = r"""
deleted_vms:
  description: The matching deleted VMs, sorted by name and then oldest first.
  type: list
  returned: success
  elements: dict
  sample:
    - name: web1
      uuid: 0199f3f2-6f5c-5a31-9c54-0d6f1c0a4b11
      state: retained
      node: node1
      pool: ""
      image: debian:13
      deleted_at_ms: 1790000000000
      expires_at_ms: 1790604800000
      size_bytes: 1288490189
      disk_mib: 10240
      snapshots: []
      volumes: [data]
      tenant: default
msg:
  description: A short summary.
  type: str
  returned: always
  sample: 1 deleted VM
error:
  description: Details of the error, with the keys of RV(blixard.core.blixard_vm#module:error).
  type: dict
  returned: failure
"""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.blixard.core.plugins.module_utils._argspec import DELETED_VM_INFO
from ansible_collections.blixard.core.plugins.module_utils._module import run_and_exit
from ansible_collections.blixard.core.plugins.module_utils._deleted_vms import info


def main() -> None:
    module = AnsibleModule(supports_check_mode=True, **DELETED_VM_INFO)
    run_and_exit(module, info)


if __name__ == "__main__":
    main()
