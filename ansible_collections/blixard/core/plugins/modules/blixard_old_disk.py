#!/usr/bin/python

# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
module: blixard_old_disk
short_description: Delete the disks that a failover left on a Blixard node
version_added: "0.12.0"
description:
  - Permanently deletes an old disk, which is the root disk and the volumes that a VM left on its
    former host when the VM failed over. The old disk holds the writes that the replica lacked.
  - If the node is unreachable, the node deletes the files when it returns.
  - The deletion also waits while the VM's new disks are being verified.
  - To return the VM to the old disk instead, use M(blixard.core.blixard_vm_recover).
options:
  id:
    description: ID of the old disk, as listed by C(blixard vm old-disk list).
    type: str
    required: true
  state:
    description: V(absent) deletes the old disk.
    type: str
    choices: [absent]
    required: true
  data_lost:
    description:
      - Delete the old disk even if it is the best reachable copy of its VM, because the VM's own disks
        are lost, damaged or unreachable.
      - If the confirmation is missing, check mode warns and does not fail.
    type: bool
    default: false
    version_added: "0.17.0"
seealso:
  - module: blixard.core.blixard_vm_recover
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
- name: Delete the disks that db1 left on its former host
  blixard.core.blixard_old_disk:
    id: 5f3a9c01
    state: absent
"""

RETURN = r"""
msg:
  description: A short summary.
  type: str
  returned: always
  sample: old disk 5f3a9c01 removed
error:
  description: Details of the error, with the keys of RV(blixard.core.blixard_vm#module:error).
  type: dict
  returned: failure
"""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.blixard.core.plugins.module_utils._argspec import OLD_DISK
from ansible_collections.blixard.core.plugins.module_utils._module import run_and_exit
from ansible_collections.blixard.core.plugins.module_utils._old_disk import ensure


def main() -> None:
    module = AnsibleModule(supports_check_mode=True, **OLD_DISK)
    run_and_exit(module, ensure, module.check_mode)


if __name__ == "__main__":
    main()
