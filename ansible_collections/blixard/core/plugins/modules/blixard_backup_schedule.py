#!/usr/bin/python

# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
module: blixard_backup_schedule
short_description: Manage a schedule of backups in a Blixard cluster
version_added: "0.10.0"
description:
  - Has the cluster back VMs up by itself, and remove the backups that it need not keep.
  - A new schedule needs one of O(vms), O(labels) and O(all), and one of O(every) and O(at). Of one that exists,
    what is not given stays.
options:
  name:
    description: Name of the schedule.
    type: str
    required: true
  state:
    description:
      - V(absent) deletes the schedule. Its backups stay.
      - V(pruned) removes the backups that it does not keep now, as it does after each new one.
    type: str
    choices: [present, absent, pruned]
    default: present
  vms:
    description: The VMs with these names.
    type: list
    elements: str
  every:
    description: So often, as V(6h); at least a minute. The first backups are taken at once.
    type: str
  at:
    description: At these times of day, as V(02:30) or V(9 pm). Put them in quotes, or YAML makes numbers of some.
    type: list
    elements: str
  weekdays:
    description: The days on which O(at) counts, as V(sunday), V(mon-fri) or V(daily).
    type: list
    elements: str
  time_zone:
    description: For O(at) and for the days of O(keep), as V(Europe/Berlin). A new schedule has V(UTC).
    type: str
  keep:
    description:
      - Which of the backups that this schedule took of a VM stay. One stays if any of these rules keeps it; without
        any rule, all stay.
      - Days, weeks and months without a backup are not counted.
    type: dict
    suboptions:
      last:
        description: The newest so many.
        type: int
        default: 0
      daily:
        description: The newest of each of so many days.
        type: int
        default: 0
      weekly:
        description: The newest of each of so many weeks.
        type: int
        default: 0
      monthly:
        description: The newest of each of so many months.
        type: int
        default: 0
  paused:
    description: Take no backups for now.
    type: bool
  tenant:
    description: A new schedule has this tenant's VMs alone. By default it has those that the caller acts for.
    type: str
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
  - blixard.core.backup.vms
  - blixard.core.connection
author:
  - Blixard contributors (!UNKNOWN)
seealso:
  - module: blixard.core.blixard_backup
  - module: blixard.core.blixard_backup_info
"""

EXAMPLES = r"""
- name: Back all VMs up each night
  blixard.core.blixard_backup_schedule:
    name: nightly
    all: true
    at: "02:30"
    time_zone: Europe/Berlin
    keep: {daily: 7, weekly: 4, monthly: 6}

- name: Back the database up each hour
  blixard.core.blixard_backup_schedule:
    name: hourly
    vms: [db1]
    store: nas
    every: 1h
    keep: {last: 24}

- name: Remove now what is not kept
  blixard.core.blixard_backup_schedule:
    name: nightly
    state: pruned

- name: Delete a schedule
  blixard.core.blixard_backup_schedule:
    name: hourly
    state: absent
"""

RETURN = r"""
schedule:
  description: The schedule after the task; null when it is absent.
  type: dict
  returned: unless O(state=pruned)
  contains:
    spec:
      description: What is said of it.
      type: dict
    next_at_ms:
      description: Its next turn, in Unix milliseconds; V(0) while it is paused.
      type: int
    vms:
      description:
        - How it stands with each VM. C(state) is V(waiting), V(due), V(running), V(failed), V(paused) or V(missing),
          and C(message) says why.
      type: list
      elements: dict
      sample: [{name: db1, state: waiting, overdue: false, backup: 20270131-020000-5f3a9c01, message: ""}]
kept:
  description: The backups that stay, with the keys of RV(blixard.core.blixard_backup#module:backups).
  type: list
  elements: dict
  returned: when O(state=pruned)
removed:
  description: The backups that were removed, with the same keys.
  type: list
  elements: dict
  returned: when O(state=pruned)
msg:
  description: A short summary.
  type: str
  returned: always
  sample: schedule nightly created
error:
  description: The error, with the keys of RV(blixard.core.blixard_vm#module:error).
  type: dict
  returned: failure
"""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.blixard.core.plugins.module_utils._argspec import BACKUP_SCHEDULE
from ansible_collections.blixard.core.plugins.module_utils._backup_schedule import ensure
from ansible_collections.blixard.core.plugins.module_utils._module import finish


def main() -> None:
    module = AnsibleModule(supports_check_mode=True, **BACKUP_SCHEDULE)
    finish(module, ensure, module.check_mode)


if __name__ == "__main__":
    main()
