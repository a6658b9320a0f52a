#!/usr/bin/python

# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
module: blixard_vm_recreate_disk
short_description: Replace a lost disk of a Blixard VM with a blank disk
version_added: "0.17.0"
description:
  - Gives up a disk that has existed and is missing, and creates a blank disk in its place. A new root disk has only the
    content of the VM's image. The VM stays stopped.
  - A disk that is not lost is never changed. To get the data back instead, use M(blixard.core.blixard_backup).
options:
  name:
    description: Name of the VM.
    type: str
    required: true
  volume:
    description: An attached volume. Without this option, the task refers to the root disk.
    type: str
  firmware_state:
    description:
      - Replace the lost TPM state or UEFI variables of the VM instead of a disk.
      - The keys in a lost TPM do not come back, so an encrypted guest asks for its recovery key.
    type: bool
    default: false
    version_added: "0.18.0"
  wait:
    description: Wait until the node has defined the VM.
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
  - Blixard contributors (!UNKNOWN)
"""

EXAMPLES = r"""
- name: Give a VM a new cache volume if the old volume is lost
  blixard.core.blixard_vm_recreate_disk:
    name: web1
    volume: cache
"""

RETURN = r"""
vm:
  description: The VM, with the keys of RV(blixard.core.blixard_vm#module:vm).
  type: dict
  returned: success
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
from ansible_collections.blixard.core.plugins.module_utils._argspec import VM_RECREATE_DISK
from ansible_collections.blixard.core.plugins.module_utils._module import run_and_exit
from ansible_collections.blixard.core.plugins.module_utils._lost_disks import recreate


def main() -> None:
    module = AnsibleModule(supports_check_mode=True, **VM_RECREATE_DISK)
    run_and_exit(module, recreate, module.check_mode)


if __name__ == "__main__":
    main()
