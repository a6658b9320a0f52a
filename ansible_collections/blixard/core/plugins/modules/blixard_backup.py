#!/usr/bin/python

# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
module: blixard_backup
short_description: Take, verify, delete and restore backups of VMs in a Blixard cluster
version_added: "0.10.0"
description:
  - Backs VMs up into a store, while they run or off. Each backup is whole in itself, and only what has changed since
    the last one is read.
  - The nodes take their backups side by side, one at a time each. A VM that fails stops no other, and fails the task
    in the end.
  - An option that does not go with O(state) is refused.
  - In check mode a missing VM, backup or initialized store gives a warning and no failure, because an earlier task may
    create it.
options:
  state:
    description:
      - V(present) takes a backup of the VMs that O(name), O(labels) or O(all) selects. It does so each time, unless
        O(max_age) is given.
      - V(absent) deletes the backups in O(backup).
      - V(verified) reads the backups that O(backup), O(name) or O(all) selects, and fails if one is not whole or
        there is none. It changes nothing.
      - V(restored) makes a VM of a backup of O(name), unless a VM has the name; see O(replace).
      - V(disk_restored) restores one disk of a backup of O(name) into O(new_volume), unless a volume has that name.
        The VM is not changed.
      - V(initialized) makes a store of the directory that O(store) stands for. Do it once, and not before each
        backup, so that storage which is not mounted is noticed.
    type: str
    choices: [present, absent, verified, restored, disk_restored, initialized]
    default: present
  name:
    description: Name of the VM; for O(state=restored), the name that it had.
    type: str
  max_age:
    description: Take no backup of a VM that has one this new in the store, as V(20h), whoever took it.
    type: str
  full:
    description: Read all of the disks, and verify the data that is reused from the store.
    type: bool
    default: false
  backup:
    description: Ids of backups. A restore takes one; by default the newest.
    type: list
    elements: str
  new_name:
    description: Name of the restored VM, instead of O(name).
    type: str
  replace:
    description:
      - A VM that has the name gets the disks and the definition of the backup, each time. What it had is lost.
      - It has to be off, and without snapshots.
      - Without O(backup), only a backup that this cluster took of this VM is used. If the name matches only backups
        of an earlier VM or of another cluster, the task fails and lists their IDs.
    type: bool
    default: false
  host_is_off:
    description:
      - With O(replace), says that the host of O(from_node) is off. If it is not, the VM runs twice.
      - The VM comes back on O(node) with its UUID, MACs and volume names. This takes the role admin.
    type: bool
    default: false
    version_added: "0.11.0"
  from_node:
    description: The node that has failed. A VM that is on another one is left alone, so the task can be repeated.
    type: str
    version_added: "0.11.0"
  keep_identity:
    description: A new VM gets the UUID, the cloud-init instance and the addresses of the old one, which has to be gone.
    type: bool
    default: false
  without_user_data:
    description: Restore it without its user-data, as on a cluster that lacks the key to that.
    type: bool
    default: false
  new_volume:
    description: Name of the volume that O(state=disk_restored) creates.
    type: str
  disk:
    description: The volume in the backup that O(state=disk_restored) restores. By default the root disk.
    type: str
  new_labels:
    description: Labels to set on the restored VM, in addition to those of the backup.
    type: dict
  drop_labels:
    description:
      - Keys of the backup's labels that the restored VM does not get. V(*) stands for all of them.
      - A copy that keeps labels matches the same selectors as the original. M(blixard.core.blixard_vms) with
        O(blixard.core.blixard_vms#module:purge) would delete it, so the task warns about the labels that a copy keeps.
    type: list
    elements: str
  networks:
    description: The networks of the restored VM's cards, one for each or one for all.
    type: list
    elements: str
  tenant:
    description: The tenant of a new VM or volume, instead of the backup's.
    type: str
  start:
    description: Start the restored VM.
    type: bool
    default: false
  wait:
    description: Wait until the restored VM is defined on its node, or with O(start) until it runs.
    type: bool
    default: true
  wait_timeout:
    description: Seconds to wait for that. Reading and writing disks takes as long as it takes.
    type: float
    default: 300.0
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
  - module: blixard.core.blixard_backup_info
  - module: blixard.core.blixard_backup_schedule
"""

EXAMPLES = r"""
- name: Make a store of the directory, once
  blixard.core.blixard_backup:
    store: nas
    state: initialized

- name: Back a VM up before its upgrade
  blixard.core.blixard_backup:
    name: web1
  register: before

- name: Have a backup of today of each web server
  blixard.core.blixard_backup:
    labels: {tier: web}
    max_age: 20h

- name: Check that the backups of a VM are whole
  blixard.core.blixard_backup:
    name: web1
    state: verified

- name: Start a second VM from the newest one
  blixard.core.blixard_backup:
    name: web1
    state: restored
    new_name: web1-check
    drop_labels: ["*"]
    new_labels: {purpose: check}
    start: true

- name: Restore its root disk into a volume, to get single files back
  blixard.core.blixard_backup:
    name: web1
    state: disk_restored
    new_volume: web1-rescue

- name: Stop the VM
  blixard.core.blixard_vm:
    name: web1
    state: stopped

- name: Put it back to how it was before the upgrade
  blixard.core.blixard_backup:
    name: web1
    state: restored
    backup: "{{ before.backups[0].id }}"
    replace: true
    start: true

- name: Delete that backup
  blixard.core.blixard_backup:
    backup: "{{ before.backups[0].id }}"
    state: absent
"""

RETURN = r"""
backups:
  description: The backup of each VM that was taken or is new enough; or those that were verified, or deleted.
  type: list
  elements: dict
  returned: when O(state) is V(present), V(verified) or V(absent)
  sample:
    - id: 20270131-020000-5f3a9c01
      store: nas
      name: web1
      created_at_ms: 1801360800000
      size_bytes: 21474836480
      written_bytes: 73400320
      quiesced: true
      schedule: ""
taken:
  description: Names of the VMs that got a new backup.
  type: list
  elements: str
  returned: when O(state=present)
failures:
  description: What went wrong, by the name of the VM that got no backup, or by the id of the backup that is not whole.
  type: dict
  returned: when O(state) is V(present) or V(verified)
vm:
  description: The VM, with the keys of RV(blixard.core.blixard_vm#module:vm).
  type: dict
  returned: when O(state=restored)
volume:
  description: The volume, with the keys of RV(blixard.core.blixard_volume#module:volume).
  type: dict
  returned: when O(state=disk_restored)
restored:
  description: The id of the backup.
  type: str
  returned: when a VM or a disk was restored
store:
  description: The store, with the keys of RV(blixard.core.blixard_backup_info#module:stores).
  type: dict
  returned: when O(state=initialized)
msg:
  description: A short summary.
  type: str
  returned: always
  sample: 2 backups taken, 1 new enough
error:
  description: The error, with the keys of RV(blixard.core.blixard_vm#module:error).
  type: dict
  returned: failure
"""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.blixard.core.plugins.module_utils._argspec import BACKUP
from ansible_collections.blixard.core.plugins.module_utils._backup import ensure
from ansible_collections.blixard.core.plugins.module_utils._module import finish


def main() -> None:
    module = AnsibleModule(supports_check_mode=True, **BACKUP)
    finish(module, ensure, module.check_mode)


if __name__ == "__main__":
    main()
