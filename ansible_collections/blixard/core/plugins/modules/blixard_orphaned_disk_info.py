#!/usr/bin/python

# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
module: blixard_orphaned_disk_info
short_description: List the disks without a record in a shared Blixard pool
version_added: "0.17.0"
description:
  - Lists the root disks and volumes that no VM or volume expects in the pool, as after the restore of an older cluster state.
options:
  pool:
    description: Name of a shared pool.
    type: str
    required: true
  node:
    description: Node that reads the pool. The default is the node that receives the call.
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
"""

EXAMPLES = r"""
- name: Find the disks that are newer than the restored state
  blixard.core.blixard_orphaned_disk_info:
    pool: ceph
  register: orphans
"""

RETURN = r"""
disks:
  description: >-
    The disks, each with C(uuid), C(is_volume), C(path), C(size_mib), C(in_use), C(recorded_as) and C(error).
  type: list
  elements: dict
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
from ansible_collections.blixard.core.plugins.module_utils._argspec import ORPHANED_DISK_INFO
from ansible_collections.blixard.core.plugins.module_utils._module import run_and_exit
from ansible_collections.blixard.core.plugins.module_utils._lost_disks import orphans


def main() -> None:
    module = AnsibleModule(supports_check_mode=True, **ORPHANED_DISK_INFO)
    run_and_exit(module, orphans)


if __name__ == "__main__":
    main()
