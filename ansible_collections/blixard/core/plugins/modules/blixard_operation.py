#!/usr/bin/python

# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
module: blixard_operation
short_description: Cancel or resolve an operation of a Blixard cluster
version_added: "0.9.0"
description:
  - Cancels a migration, drain, rebalance, backup, restore or restore drill that is in progress, or
    resolves a migration. A finished operation is not changed.
options:
  id:
    description: ID of the operation.
    type: str
    required: true
  state:
    description:
      - V(cancelled) stops the operation. A VM that has already switched over to its target node
        stays there.
      - V(resolved) finishes a migration whose source host is down. The guest, which is paused on
        the target node, resumes there.
    type: str
    choices: [cancelled, resolved]
    required: true
  host_is_off:
    description: >-
      Confirm that the source host is powered off (fenced). Required for O(state=resolved), because
      the guest could otherwise run twice.
    type: bool
    default: false
  wait:
    description: Wait until the operation has finished.
    type: bool
    default: true
  wait_timeout:
    description: Seconds to wait before the task fails.
    type: float
    default: 300.0
attributes:
  check_mode:
    support: partial
    details: Shows the change, but not whether the cluster would reject it.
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
  - module: blixard.core.blixard_operation_info
  - module: blixard.core.blixard_operation_wait
"""

EXAMPLES = r"""
- name: List the running operations
  blixard.core.blixard_operation_info:
    running: true
  register: found

- name: Cancel the operations
  blixard.core.blixard_operation:
    id: "{{ item }}"
    state: cancelled
  loop: "{{ found.operations | map(attribute='id') }}"
"""

RETURN = r"""
operation:
  description: The operation, with the keys of RV(blixard.core.blixard_operation_info#module:operations).
  type: dict
  returned: success
msg:
  description: A short summary.
  type: str
  returned: always
  sample: operation 0000002a is cancelled
error:
  description: Details of the error, with the keys of RV(blixard.core.blixard_vm#module:error).
  type: dict
  returned: failure
"""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.blixard.core.plugins.module_utils._argspec import OPERATION
from ansible_collections.blixard.core.plugins.module_utils._module import run_and_exit
from ansible_collections.blixard.core.plugins.module_utils._operation import ensure


def main() -> None:
    module = AnsibleModule(supports_check_mode=True, **OPERATION)
    run_and_exit(module, ensure, module.check_mode)


if __name__ == "__main__":
    main()
