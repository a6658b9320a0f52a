#!/usr/bin/python

# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
module: blixard_offsite_copy
short_description: Manage the off-site copy of a Blixard backup store
version_added: "0.16.0"
description:
  - Manages the periodic copy of a backup store to an S3 bucket. Omitted options keep their values.
  - Define the bucket with the variable C(blixard_backup_buckets) of the role C(node), and
    initialize it with M(blixard.core.blixard_backup).
  - To list, verify or restore the backups in the bucket, give its name as the C(store) of
    M(blixard.core.blixard_backup) or M(blixard.core.blixard_backup_info).
options:
  name:
    description: Name of the bucket in the nodes' C(backup.buckets) setting.
    type: str
    required: true
  state:
    description:
      - V(absent) stops copying, and keeps the backups in the bucket.
      - V(synchronized) is like V(present), and also runs the copy and waits until it has succeeded.
    type: str
    choices: [present, absent, synchronized]
    default: present
  store:
    description: The store to copy. Optional if only one store is configured.
    type: str
  node:
    description: >-
      The node that copies. By default, or with an empty value, any node that has the store and the
      bucket copies.
    type: str
  every:
    description: Interval between runs, such as V(6h). The default for a new copy is one hour.
    type: str
  keep:
    description:
      - Retention rules for the backups of each VM in the bucket. A backup is kept if any rule keeps
        it. Without rules, all backups are kept.
      - Days are in UTC. Days, weeks and months without a backup are not counted.
      - An omitted rule keeps its value. V(0) removes a rule, and an empty dictionary removes all rules.
    type: dict
    suboptions:
      last:
        description: Keep this many of the newest backups.
        type: int
      daily:
        description: Keep the newest backup of each day, for this many days.
        type: int
      weekly:
        description: Keep the newest backup of each week, for this many weeks.
        type: int
      monthly:
        description: Keep the newest backup of each month, for this many months.
        type: int
      yearly:
        description: Keep the newest backup of each year, for this many years.
        type: int
        version_added: "0.20.0"
  lock_days:
    description:
      - Each run locks the kept backups for at least this many further days, with S3 object lock in
        compliance mode. V(0) locks nothing.
      - Nobody can shorten or remove a lock, so the storage must be paid for until the lock ends.
    type: int
  rate_mib:
    description: Maximum upload rate in MiB/s. V(0) means no limit.
    type: int
  cluster_state:
    description: Also store a backup of the cluster state in each run. The store must be encrypted.
    type: bool
  allow_unencrypted:
    description:
      - Accept that the bucket gets unencrypted backups, which its provider can read.
      - Without this option, a new copy, and a change of O(store), need an encrypted store.
    type: bool
    default: false
  paused:
    description: Pause the copy, so that it runs only on request.
    type: bool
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
notes:
  - Requires the role admin.
author:
  - Blixard contributors (!UNKNOWN)
seealso:
  - module: blixard.core.blixard_backup
  - module: blixard.core.blixard_backup_schedule
"""

EXAMPLES = r"""
- name: Copy the backups and the cluster state to the bucket
  blixard.core.blixard_offsite_copy:
    name: offsite
    keep: {daily: 30, monthly: 12}
    lock_days: 14
    cluster_state: true

- name: Bring the bucket up to date now
  blixard.core.blixard_offsite_copy:
    name: offsite
    state: synchronized
"""

RETURN = r"""
offsite_copy:
  description: The off-site copy after the task; null when it is absent.
  type: dict
  returned: success
  contains:
    spec:
      description: The copy's settings.
      type: dict
    state:
      description: V(waiting), V(due), V(running), V(failed) or V(paused).
      type: str
    overdue:
      description: Whether no run has succeeded although one has been due for six hours.
      type: bool
    operation:
      description: ID of the current run's operation, for M(blixard.core.blixard_operation); empty between runs.
      type: str
      version_added: "0.17.0"
    run:
      description: >-
        The last run. C(message) explains a failure. C(succeeded_ms) is when the last successful run
        began, and C(result) is what that run did.
      type: dict
      sample: {node: node1, failures: 0, message: "", result: {backups: 42, copied_backups: 3}}
msg:
  description: A short summary.
  type: str
  returned: always
  sample: off-site copy offsite created
error:
  description: Details of the error, with the keys of RV(blixard.core.blixard_vm#module:error).
  type: dict
  returned: failure
"""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.blixard.core.plugins.module_utils._argspec import OFFSITE_COPY
from ansible_collections.blixard.core.plugins.module_utils._module import run_and_exit
from ansible_collections.blixard.core.plugins.module_utils._offsite_copy import ensure


def main() -> None:
    module = AnsibleModule(supports_check_mode=True, **OFFSITE_COPY)
    run_and_exit(module, ensure, module.check_mode)


if __name__ == "__main__":
    main()
