#!/usr/bin/python

# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
module: blixard_backup_info
short_description: List the backups, stores and schedules of a Blixard cluster
version_added: "0.10.0"
description:
  - Lists the backups in a store, the backup stores of a node, and the backup schedules with their
    last result for each VM.
  - Also lists the files in a backup of O(name), which requires the role operator.
options:
  include:
    description: The kinds of object to list.
    type: list
    elements: str
    choices: [backups, stores, schedules, files, buckets]
    default: [backups]
  name:
    description: Only the backups and schedules of this VM. The VM may have been deleted.
    type: str
  tenant:
    description: Only the backups and the schedules of this tenant.
    type: str
  backup:
    description: ID of the backup whose files are listed. The default is the newest good backup of O(name).
    type: str
    version_added: "0.13.0"
  disk:
    description: The volume in the backup that has O(path). The default is the root disk.
    type: str
    version_added: "0.13.0"
  partition:
    description: Number of the partition that has O(path). The default is the largest partition.
    type: int
    version_added: "0.13.0"
  path:
    description: Absolute path of the directory whose files are listed. The default is the root directory.
    type: str
    version_added: "0.13.0"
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
  - blixard.core.backup
  - blixard.core.connection
author:
  - Blixard contributors (!UNKNOWN)
seealso:
  - module: blixard.core.blixard_backup
  - module: blixard.core.blixard_backup_schedule
"""

EXAMPLES = r"""
- name: Find the backups of a VM
  blixard.core.blixard_backup_info:
    name: web1
  register: found

- name: Fail if a scheduled backup is overdue
  blixard.core.blixard_backup_info:
    include: schedules
  register: found
  failed_when: found.schedules | map(attribute='vms') | flatten | selectattr('overdue') | length > 0
"""

RETURN = r"""
backups:
  description:
    - The backups, oldest first, with the keys of RV(blixard.core.blixard_backup#module:backups).
    - A backup that is known to be damaged also has C(damage), which says why it cannot be restored.
    - A bad backup also has C(verdict). See M(blixard.core.blixard_recovery_point_info).
    - A backup that was drilled also has C(drill), with the keys of RV(blixard.core.blixard_backup_drill#module:drill).
  type: list
  elements: dict
  returned: when listed in O(include)
default_backup:
  description:
    - ID of the newest good backup that this cluster took of the VM O(name). An in-place restore uses
      this backup by default.
    - Empty without O(name), and if only bad backups or backups of other VMs or clusters match the name.
  type: str
  returned: when O(include) contains V(backups)
stores:
  description:
    - The node's backup stores. C(problem) explains why a store is not writable.
    - C(damaged_backups) and C(damaged_packs) count the known damage. C(scrubbed_at_ms) is when the
      last scrub finished, or 0.
    - C(encrypted) is true if the node has a key for the store, and C(key_id) identifies that key.
  type: list
  elements: dict
  returned: when listed in O(include)
  sample: [{name: nas, path: /mnt/nas/blixard, free_bytes: 4398046511104, problem: "", damaged_backups: 0}]
buckets:
  description:
    - The node's S3 buckets, with the keys of RV(stores). C(path) is the bucket's URL.
    - C(offsite_copy) has the keys of RV(blixard.core.blixard_offsite_copy#module:offsite_copy), or
      is null if nothing is copied to the bucket.
  type: list
  elements: dict
  returned: when listed in O(include)
  version_added: "0.16.0"
schedules:
  description: The schedules, with the keys of RV(blixard.core.blixard_backup_schedule#module:schedule).
  type: list
  elements: dict
  returned: when listed in O(include)
files:
  description:
    - The entries of the directory O(path). C(kind) is V(file), V(directory), V(symlink) or V(other).
    - The guest chose the names, so do not use them as local paths without checking them.
  type: list
  elements: dict
  returned: when listed in O(include)
  sample: [{name: hosts, kind: file, size_bytes: 220, mode: 420, modified_at_ms: 1801360800000, link_target: ""}]
partitions:
  description: The partitions of the disk. C(file_system) is empty if the partition's files cannot be read.
  type: list
  elements: dict
  returned: when O(include) contains V(files)
  sample: [{number: 1, size_bytes: 21474836480, file_system: ext4}]
partition:
  description: Number of the partition whose files are listed.
  type: int
  returned: when O(include) contains V(files)
msg:
  description: A short summary.
  type: str
  returned: always
  sample: 7 backups
error:
  description: Details of the error, with the keys of RV(blixard.core.blixard_vm#module:error).
  type: dict
  returned: failure
"""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.blixard.core.plugins.module_utils._argspec import BACKUP_INFO
from ansible_collections.blixard.core.plugins.module_utils._backup import info
from ansible_collections.blixard.core.plugins.module_utils._module import run_and_exit


def main() -> None:
    module = AnsibleModule(supports_check_mode=True, **BACKUP_INFO)
    run_and_exit(module, info)


if __name__ == "__main__":
    main()
