#!/usr/bin/python

# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
module: blixard_unused_data
short_description: Adopt or delete data that no Blixard VM uses
version_added: "0.19.0"
description:
  - Changes an entry that M(blixard.core.blixard_unused_data_info) lists. Needs an administrator for all tenants.
  - If the node does not list the entry, the task changes nothing.
options:
  node:
    description: Node that lists the entry.
    type: str
    required: true
  id:
    description: ID of the entry.
    type: str
    required: true
  state:
    description:
      - V(adopted) turns the entry into a stopped VM, a volume or an image, with the settings that are recorded with its disks.
      - V(trashed) keeps a refused deletion or an orphan in the trash for 7 days.
      - V(absent) deletes the data permanently.
    type: str
    choices: [adopted, trashed, absent]
    required: true
  new_name:
    description:
      - Name of the VM or volume, or C(NAME:VERSION) of the image. The default is the former name.
      - If the VM or volume with this name has lost its disk, an orphan or trashed disk takes that place.
    type: str
  tenant:
    description: Tenant of the adopted data. The default is its former tenant.
    type: str
  vcpus:
    description: Number of virtual CPUs, instead of the recorded number.
    type: int
  memory:
    description: Memory size, in MiB or with a unit, such as V(2GiB), instead of the recorded size.
    type: str
  firmware:
    description: Firmware with which the guest was installed. Needed for a disk without a description.
    type: str
    choices: [bios, uefi]
  secure_boot:
    description: Whether the guest uses secure boot.
    type: bool
  tpm:
    description: Whether the guest has a TPM.
    type: bool
  without_nics:
    description: Whether to omit the network interfaces, for example because a network no longer exists.
    type: bool
    default: false
  old_cluster_is_off:
    description: Confirms that no host of another cluster can use the data. Required for an entry of the kind C(other_cluster).
    type: bool
    default: false
  host_is_off:
    description: Confirms that the unreachable host whose drive holds an entry of the kind C(other_node) is off.
    type: bool
    default: false
  ignore_protection:
    description: Whether to delete data of a VM or volume that was protected against deletion.
    type: bool
    default: false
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
"""

EXAMPLES = r"""
- name: Take an orphaned VM back
  blixard.core.blixard_unused_data:
    node: node2
    id: 5d41402abc4b
    state: adopted
"""

RETURN = r"""
vm:
  description: The adopted VM, with the keys of RV(blixard.core.blixard_vm#module:vm).
  type: dict
  returned: if the task adopts a root disk
volume:
  description: The adopted volume.
  type: dict
  returned: if the task adopts a volume
image:
  description: The adopted image.
  type: dict
  returned: if the task adopts an image
diff:
  description: The state before and after the task.
  type: dict
  returned: success
msg:
  description: A short summary.
  type: str
  returned: always
error:
  description: Details of the error, with the keys of RV(blixard.core.blixard_vm#module:error).
  type: dict
  returned: failure
"""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.blixard.core.plugins.module_utils._argspec import UNUSED_DATA
from ansible_collections.blixard.core.plugins.module_utils._module import run_and_exit
from ansible_collections.blixard.core.plugins.module_utils._unused_data import apply


def main() -> None:
    module = AnsibleModule(supports_check_mode=True, **UNUSED_DATA)
    run_and_exit(module, apply, module.check_mode)


if __name__ == "__main__":
    main()
