#!/usr/bin/python

# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
module: blixard_operation_wait
short_description: Wait for an operation of a Blixard cluster to complete
version_added: "0.9.0"
description:
  - Waits for a migration, drain or other operation that a task started with C(wait=false).
  - The task fails if the operation or one of its steps fails, if it is cancelled, or if it takes too long.
    After a timeout the operation
    continues.
options:
  id:
    description: ID of the operation.
    type: str
    required: true
  wait_timeout:
    description: Seconds to wait before the task fails.
    type: float
    default: 604800.0
attributes:
  check_mode:
    support: full
    details: Returns immediately for a planned operation, whose ID is empty.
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
  - module: blixard.core.blixard_operation_info
  - module: blixard.core.blixard_vm_migrate
  - module: blixard.core.blixard_node
"""

EXAMPLES = r"""
- name: Start a migration
  blixard.core.blixard_vm_migrate:
    name: web1
    wait: false
  register: move

- name: Wait for the migration
  blixard.core.blixard_operation_wait:
    id: "{{ move.operation.id }}"
  when: move.operation is not none
"""

RETURN = r"""
operation:
  description:
    - The operation, as in RV(blixard.core.blixard_operation_info#module:operations). Null for a planned
      one.
  type: dict
  returned: when the operation was found
msg:
  description: A short summary.
  type: str
  returned: always
  sample: operation 0000000a completed in 12.3 s
error:
  description: Details of the error, with the keys of RV(blixard.core.blixard_vm#module:error).
  type: dict
  returned: failure
"""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.blixard.core.plugins.module_utils._argspec import OPERATION_WAIT
from ansible_collections.blixard.core.plugins.module_utils._module import run_and_exit
from ansible_collections.blixard.core.plugins.module_utils._operation import wait


def main() -> None:
    module = AnsibleModule(supports_check_mode=True, **OPERATION_WAIT)
    run_and_exit(module, wait, module.check_mode)


if __name__ == "__main__":
    main()
