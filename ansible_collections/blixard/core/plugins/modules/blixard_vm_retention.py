#!/usr/bin/python

# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
module: blixard_vm_retention
short_description: Set how long a Blixard cluster retains deleted VMs
version_added: "0.14.0"
description:
  - Sets the time for which a deleted VM can be undeleted. A change applies to later deletions.
  - A retained VM uses space, counts against its tenant's disk quota, and prevents the deletion of its images and
    its pool.
options:
  keep:
    description:
      - Seconds, or a duration such as V(7d), up to 365 days. V(0) turns retention off.
      - Less than an hour causes a warning, because V(30) means 30 seconds and V(1M) one minute.
    type: str
    required: true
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
  - module: blixard.core.blixard_deleted_vm
"""

EXAMPLES = r"""
- name: Retain deleted VMs for a week
  blixard.core.blixard_vm_retention:
    keep: 7d
"""

RETURN = r"""
diff:
  description: The state before and after the task.
  type: dict
  returned: success
msg:
  description: A short summary.
  type: str
  returned: always
  sample: the retention of deleted VMs updated
error:
  description: Details of the error, with the keys of RV(blixard.core.blixard_vm#module:error).
  type: dict
  returned: failure
"""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.blixard.core.plugins.module_utils._argspec import VM_RETENTION
from ansible_collections.blixard.core.plugins.module_utils._module import run_and_exit
from ansible_collections.blixard.core.plugins.module_utils._deleted_vms import ensure_retention


def main() -> None:
    module = AnsibleModule(supports_check_mode=True, **VM_RETENTION)
    run_and_exit(module, ensure_retention, module.check_mode)


if __name__ == "__main__":
    main()
