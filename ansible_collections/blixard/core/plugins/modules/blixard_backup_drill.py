#!/usr/bin/python

# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
module: blixard_backup_drill
short_description: Check that a backup of a VM in a Blixard cluster boots
version_added: "0.16.0"
description:
  - Runs a restore drill. The cluster restores a backup into a temporary VM whose network links are
    down, waits for the guest to boot, optionally runs a command, and removes the VM.
  - The task fails if the drill fails. Without O(force), a backup is not drilled again if it has
    passed the task's O(console_text) and O(command), and has booted within O(boot_timeout).
options:
  name:
    description: Name of the VM that was backed up.
    type: str
    required: true
  backup:
    description: ID of the backup. The default is the VM's newest backup.
    type: str
  console_text:
    description: >-
      A text that the guest must print on its serial console. By default, the guest must start its
      guest agent instead.
    type: str
  command:
    description: >-
      A program and its arguments, which the guest agent runs after the boot. The program must exit
      with code 0.
    type: list
    elements: str
  boot_timeout:
    description: Time limit for the boot, and separately for O(command), such as V(10m). The default is 5 minutes.
    type: str
  pool:
    description: The storage pool for the temporary disks. The default is the pool in the backup.
    type: str
  force:
    description: Drill the backup even if it has passed the task's checks.
    type: bool
    default: false
  wait:
    description: Wait for the result. Otherwise use M(blixard.core.blixard_operation_wait) later.
    type: bool
    default: true
  wait_timeout:
    description: Seconds to wait before the task fails. The drill continues after a timeout.
    type: float
    default: 86400.0
attributes:
  check_mode:
    support: full
  diff_mode:
    support: full
  action:
    support: full
extends_documentation_fragment:
  - blixard.core.attributes
  - blixard.core.backup
  - blixard.core.connection
author:
  - Blixard contributors (!UNKNOWN)
seealso:
  - module: blixard.core.blixard_backup
  - module: blixard.core.blixard_backup_schedule
"""

EXAMPLES = r"""
- name: Back up a VM
  blixard.core.blixard_backup:
    name: web1

- name: Check that the newest backup boots
  blixard.core.blixard_backup_drill:
    name: web1

- name: Drill the backup again, and run a command in the guest
  blixard.core.blixard_backup_drill:
    name: web1
    command: [sh, -c, "echo checked"]
    boot_timeout: 10m
"""

RETURN = r"""
drill:
  description: The result of the drill. Null in check mode, without O(wait), and if the drill reached no result.
  type: dict
  returned: success, or when the drill failed
  sample:
    backup: 20270131-020000-5f3a9c01
    store: nas
    passed: true
    message: ""
    at_ms: 1801364400000
    restore_ms: 84200
    boot_ms: 21400
    operation: 5f0c91aa
operation:
  description: >-
    The drill's operation, with the keys of RV(blixard.core.blixard_operation_info#module:operations). Null if no
    drill was needed.
  type: dict
  returned: success, or when the drill failed
msg:
  description: A short summary.
  type: str
  returned: always
  sample: backup 20270131-020000-5f3a9c01 of web1 has passed its drill
error:
  description: Details of the error, with the keys of RV(blixard.core.blixard_vm#module:error).
  type: dict
  returned: failure
"""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.blixard.core.plugins.module_utils._argspec import BACKUP_DRILL
from ansible_collections.blixard.core.plugins.module_utils._backup_drill import ensure
from ansible_collections.blixard.core.plugins.module_utils._module import run_and_exit


def main() -> None:
    module = AnsibleModule(supports_check_mode=True, **BACKUP_DRILL)
    run_and_exit(module, ensure, module.check_mode)


if __name__ == "__main__":
    main()
