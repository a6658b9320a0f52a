#!/usr/bin/python

# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
module: blixard_volume_info
short_description: List the volumes of a Blixard cluster
version_added: "0.9.0"
description:
  - Lists the volumes that match all the options given.
options:
  name:
    description: Only the volume of this name.
    type: str
  node:
    description: Only volumes on this node.
    type: str
  vm:
    description: Only volumes of this VM.
    type: str
  tenant:
    description: Only volumes of this tenant.
    type: str
  space:
    description: Also return the space that each volume uses.
    type: bool
    default: false
    version_added: "0.20.0"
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
  - module: blixard.core.blixard_vm
  - module: blixard.core.blixard_volume
"""

EXAMPLES = r"""
- name: Find the volumes of a VM
  blixard.core.blixard_volume_info:
    vm: web1
  register: found
"""

RETURN = r"""
volumes:
  description:
    - The matching volumes, each with the keys of RV(blixard.core.blixard_volume#module:volume).
    - With O(space), C(space) is a list with the volume's entry of RV(blixard.core.blixard_vm_info#module:vms[].space).
  type: list
  returned: success
  elements: dict
msg:
  description: A short summary.
  type: str
  returned: always
  sample: 2 volumes
error:
  description: Details of the error, with the keys of RV(blixard.core.blixard_vm#module:error).
  type: dict
  returned: failure
"""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.blixard.core.plugins.module_utils._argspec import VOLUME_INFO
from ansible_collections.blixard.core.plugins.module_utils._module import run_and_exit
from ansible_collections.blixard.core.plugins.module_utils._volume import info


def main() -> None:
    module = AnsibleModule(supports_check_mode=True, **VOLUME_INFO)
    run_and_exit(module, info)


if __name__ == "__main__":
    main()
