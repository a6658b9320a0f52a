#!/usr/bin/python

# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
module: blixard_backup_schedule
short_description: Manage a backup schedule of a Blixard cluster
version_added: "0.10.0"
description:
  - Manages a schedule on which the cluster backs up VMs automatically and prunes old backups.
  - A new schedule requires one of O(vms), O(labels) and O(all), and one of O(every) and O(at). For
    an existing schedule, omitted options keep their values.
options:
  name:
    description: Name of the schedule.
    type: str
    required: true
  state:
    description:
      - V(absent) deletes the schedule and keeps its backups.
      - V(pruned) applies the retention rules immediately. The schedule also applies them after each
        new backup.
    type: str
    choices: [present, absent, pruned]
    default: present
  vms:
    description: Select the VMs with these names.
    type: list
    elements: str
  every:
    description: >-
      Interval between backups, such as V(6h). The minimum is one minute. The first backups are
      taken immediately.
    type: str
  at:
    description: >-
      Times of day, such as V(02:30) or V(9 pm). Quote the values, because YAML parses some times as
      numbers.
    type: list
    elements: str
  weekdays:
    description: The days on which O(at) applies, such as V(sunday), V(mon-fri) or V(daily).
    type: list
    elements: str
  time_zone:
    description: >-
      Time zone for O(at) and for the day boundaries of O(keep), such as V(Europe/Berlin). The
      default for a new schedule is V(UTC).
    type: str
  keep:
    description:
      - Retention rules for the backups that this schedule took of each VM. A backup is kept if any
        rule keeps it. Without rules, all backups are kept.
      - Days, weeks and months without a backup are not counted.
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
  drill:
    description:
      - Restore drills of the backups that this schedule takes. See M(blixard.core.blixard_backup_drill).
      - The option replaces all drill settings, and warns if that resets one. An empty dictionary stops the drills.
    type: dict
    version_added: "0.16.0"
    suboptions:
      every:
        description: Drill a new backup of each VM at this interval, such as V(7d), and after a failed drill.
        type: str
        aliases: [every_seconds]
      console_text:
        description: A text that the guest must print on its serial console, instead of starting its guest agent.
        type: str
      command:
        description: A program and its arguments, which must exit with code 0 in the guest.
        type: list
        elements: str
      boot_timeout:
        description: Time limit for the boot, and separately for the command. The default is 5 minutes.
        type: str
        aliases: [timeout_seconds]
  paused:
    description: Pause the schedule, so that it takes no backups.
    type: bool
  tenant:
    description: >-
      Limit a new schedule to the VMs of this tenant. By default, the schedule covers the caller's
      tenants. In any O(state), the task fails if an existing schedule is not limited to this tenant.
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
- name: Back up all VMs every night
  blixard.core.blixard_backup_schedule:
    name: nightly
    all: true
    at: "02:30"
    time_zone: Europe/Berlin
    keep: {daily: 7, weekly: 4, monthly: 6}
    drill: {every: 7d}

- name: Back up the database every hour
  blixard.core.blixard_backup_schedule:
    name: hourly
    vms: [db1]
    store: nas
    every: 1h
    keep: {last: 24}

- name: Apply the retention rules now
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
      description: The schedule's settings.
      type: dict
    next_at_ms:
      description: Time of the next run, as Unix time in milliseconds. V(0) while the schedule is paused.
      type: int
    vms:
      description:
        - Backup status of each VM. C(state) is V(waiting), V(due), V(running), V(failed), V(paused)
          or V(missing), and C(message) gives the reason.
      type: list
      elements: dict
      sample: [{name: db1, state: waiting, overdue: false, backup: 20270131-020000-5f3a9c01, message: ""}]
kept:
  description: The retained backups, with the keys of RV(blixard.core.blixard_backup#module:backups).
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
  description: Details of the error, with the keys of RV(blixard.core.blixard_vm#module:error).
  type: dict
  returned: failure
"""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.blixard.core.plugins.module_utils._argspec import BACKUP_SCHEDULE
from ansible_collections.blixard.core.plugins.module_utils._backup_schedule import ensure
from ansible_collections.blixard.core.plugins.module_utils._module import run_and_exit


def main() -> None:
    module = AnsibleModule(supports_check_mode=True, **BACKUP_SCHEDULE)
    run_and_exit(module, ensure, module.check_mode)


if __name__ == "__main__":
    main()
