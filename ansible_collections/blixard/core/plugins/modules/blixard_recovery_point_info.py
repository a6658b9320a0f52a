#!/usr/bin/python

# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
module: blixard_recovery_point_info
short_description: List the recovery points of a Blixard VM
version_added: "0.17.0"
description:
  - Lists a VM's disks, replicas, old disks, backups and off-site backups, best first.
options:
  name:
    description: Name of the VM. For a VM that no longer exists, only its backups are listed.
    type: str
    required: true
  node:
    description: The node that searches its backup stores and buckets. The default is the VM's node, if it is reachable.
    type: str
  store_timeout:
    description: How long to wait for the stores and buckets, such as V(2m). The default is five seconds.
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
  - module: blixard.core.blixard_backup
  - module: blixard.core.blixard_vm_recover
"""

EXAMPLES = r"""
- name: Fail if a VM has no usable copy of its data
  blixard.core.blixard_recovery_point_info:
    name: web1
    store_timeout: 1m
  register: found
  failed_when: not found.best
"""

RETURN = r"""
recovery_points:
  description:
    - The recovery points, best first.
    - C(kind) is V(disks), V(replica), V(old_disk), V(backup) or V(offsite_backup).
    - A good C(verdict) is V(unchecked), V(verified) or V(drill_passed). A bad C(verdict) is
      V(source_unverified), V(drill_failed), V(source_damaged) or V(damaged).
  type: list
  elements: dict
  returned: success
  sample:
    - kind: backup
      id: 20270131-020000-5f3a9c01
      node: node1
      store: nas
      at_ms: 1801360800000
      reachable: true
      verdict: drill_passed
      message: ""
best:
  description: The first of RV(recovery_points) if that point is reachable and good, or else none.
  type: dict
  returned: success
complete:
  description: Whether all stores and buckets answered in time. Otherwise a better backup may exist.
  type: bool
  returned: success
msg:
  description: A short summary.
  type: str
  returned: always
  sample: 7 recovery points
error:
  description: Details of the error, with the keys of RV(blixard.core.blixard_vm#module:error).
  type: dict
  returned: failure
"""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.blixard.core.plugins.module_utils._argspec import RECOVERY_POINT_INFO
from ansible_collections.blixard.core.plugins.module_utils._recovery_points import info
from ansible_collections.blixard.core.plugins.module_utils._module import run_and_exit


def main() -> None:
    module = AnsibleModule(supports_check_mode=True, **RECOVERY_POINT_INFO)
    run_and_exit(module, info)


if __name__ == "__main__":
    main()
