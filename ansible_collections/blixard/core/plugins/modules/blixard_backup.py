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
  - Backs up running or stopped VMs to a backup store. Backups are incremental, so only changed
    blocks are read, but each backup can be restored independently.
  - The module requests backups from all nodes in parallel, and one at a time from each node. If the backup of a VM
    fails, the other backups continue and the task fails at the end.
  - An option that does not apply to the given O(state) is an error.
  - In check mode, a missing VM, a missing backup or an uninitialized store causes a warning instead
    of a failure, because an earlier task may create it.
options:
  state:
    description:
      - V(present) backs up the VMs selected by O(name), O(labels) or O(all). It takes a new backup
        on every run, unless O(max_age) is set.
      - V(absent) deletes the backups in O(backup).
      - V(verified) reads the backups selected by O(backup), O(name) or O(all), and fails if a
        backup is damaged or no backup matches. It changes nothing.
      - V(restored) creates a VM from a backup of O(name), unless a VM with that name exists. See
        O(replace).
      - V(disk_restored) restores one disk from a backup of O(name) to O(new_volume), unless that
        volume exists. The VM is not changed.
      - V(file_restored) copies O(path) from a backup of O(name) to O(dest), unless O(dest) already
        has that content. The VM is not changed.
      - V(firmware_restored) restores the TPM state or the UEFI variables of O(name) if they are lost.
        The disks are not changed.
      - V(initialized) initializes the directory of O(store) as a backup store. Do this once and not
        before each backup, so that unmounted storage is detected. The store is encrypted if the
        node's setting C(backup.keys) has a key for it.
    type: str
    choices: [present, absent, verified, restored, disk_restored, file_restored, firmware_restored, initialized]
    default: present
  name:
    description: Name of the VM. For O(state=restored), the name that the VM had in the backup.
    type: str
  max_age:
    description: >-
      Skip a VM if the store has a backup of it that is at most this old, such as V(20h), regardless
      of who took that backup.
    type: str
  full:
    description: >-
      Take a full backup, which reads all blocks and verifies the data that is reused from the
      store.
    type: bool
    default: false
  backup:
    description: Backup IDs. A restore accepts one ID and uses the newest good backup by default.
    type: list
    elements: str
  data_lost:
    description: >-
      With O(state=absent), delete a backup even if it is the best reachable copy of an existing VM.
      Check mode does not predict whether the deletion needs this option.
    type: bool
    default: false
    version_added: "0.17.0"
  release:
    description: >-
      With O(state=absent), stop extending the object lock of a backup in a bucket, instead of failing.
      The off-site copy deletes the backup after the lock ends. Check mode does not read the locks.
    type: bool
    default: false
    version_added: "0.17.0"
  new_name:
    description: Name of the restored VM. The default is O(name).
    type: str
  replace:
    description:
      - Restore in place. On every run, the disks and the hardware of the existing VM are replaced
        with those of the backup. The VM's current disks become an old disk, which expires after seven days.
      - The VM keeps its addresses and its policy, such as its labels, replicas and high availability.
      - The VM must be stopped and must have no snapshots.
      - Without O(backup), only a backup that this cluster took of this VM is used. If the name
        matches only backups of an earlier VM or of another cluster, the task fails and lists their
        IDs.
    type: bool
    default: false
  host_is_off:
    description:
      - With O(replace), confirm that the host of O(from_node) is powered off (fenced). If that host
        is still running, the VM runs twice (split brain).
      - The VM is restored on O(node) with its UUID, MAC addresses and volume names. Requires the
        admin role.
    type: bool
    default: false
    version_added: "0.11.0"
  from_node:
    description: The failed node. A VM that is on another node is not changed, so the task is idempotent.
    type: str
    version_added: "0.11.0"
  pool:
    description:
      - The storage pool into which the restored disks are written. V(default) is the node's data directory.
      - If omitted, a replaced VM keeps its pools, a new VM gets the pool in the backup, and the volume of
        O(state=disk_restored) is in the data directory.
    type: str
    version_added: "0.14.0"
  keep_identity:
    description:
      - Give the new VM the UUID, cloud-init instance ID, addresses and policy of the original VM, which must
        no longer exist. A deleted VM of this cluster gets them by default, unless it gets a new name.
      - Under its own name, another cluster's backup needs either this option or O(new_identity).
    type: bool
    default: false
  new_identity:
    description: >-
      Create a copy even under the original name. A copy has its own UUID and addresses, and no user data,
      labels, replicas or high availability.
    type: bool
    default: false
    version_added: "0.20.0"
  keep_volumes:
    description:
      - With O(replace), restore no volume. The VM keeps its current volumes and their data.
      - A deleted VM that returns as itself always keeps those of its volumes that still exist.
      - To restore a lost volume in place, use O(state=disk_restored) with its name in O(new_volume).
    type: bool
    default: false
    version_added: "0.17.0"
  discard_disks:
    description: With O(replace), delete the replaced disks permanently. By default they stay for seven days as an old disk.
    type: bool
    default: false
    version_added: "0.20.0"
  live:
    description:
      - Start the restored VM at once, and copy its disks in the background. Implies O(start), and needs local pools.
      - The task does not wait for the copy. Use M(blixard.core.blixard_vm_live_copy) for that.
    type: bool
    default: false
    version_added: "0.17.0"
  without_user_data:
    description: >-
      Restore the VM without its user data, for example on a cluster that lacks the key to decrypt
      it.
    type: bool
    default: false
  new_volume:
    description: Name of the volume that O(state=disk_restored) creates.
    type: str
  disk:
    description: >-
      The volume in the backup that O(state=disk_restored) restores, or that has O(path). The default
      is the root disk.
    type: str
  partition:
    description: Number of the partition that has O(path). The default is the largest partition.
    type: int
    version_added: "0.13.0"
  path:
    description: >-
      Absolute path of the file or directory that O(state=file_restored) restores, within a partition
      that has an ext2, ext3, ext4, NTFS or FAT file system.
    type: str
    version_added: "0.13.0"
  dest:
    description: >-
      The file that O(state=file_restored) writes with mode 0600, on the host that calls the API. A
      directory is written as a tar archive.
    type: path
    version_added: "0.13.0"
  new_labels:
    description: Labels to set on the restored VM, in addition to those that it keeps.
    type: dict
  labels_from_backup:
    description: Use the labels of the backup. By default, a copy has none, and a replaced VM keeps its own.
    type: bool
    default: false
    version_added: "0.20.0"
  drop_labels:
    description: Keys of the labels to omit from the restored VM. V(*) omits all labels.
    type: list
    elements: str
  networks:
    description: >-
      Networks for the restored VM's network interfaces. Give one network per interface, or a single
      network for all interfaces.
    type: list
    elements: str
  tenant:
    description:
      - Tenant of a new VM or volume. The default is the tenant in the backup.
      - Only this tenant's backups are considered, unless O(backup) gives an ID.
    type: str
  start:
    description: Start the restored VM.
    type: bool
    default: false
  detach:
    description: >-
      With O(state) V(present), V(restored) or V(disk_restored), start the work and return its
      RV(operations) at once. The work continues without the controller. Use
      M(blixard.core.blixard_operation_wait) for the result.
    type: bool
    default: false
    version_added: "0.16.0"
  wait:
    description: >-
      Wait until the restored VM is defined on its node or, with O(start), until the VM is running.
    type: bool
    default: true
  wait_timeout:
    description: Timeout in seconds for O(wait). Reading and writing disks has no time limit.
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
- name: Initialize the backup store
  blixard.core.blixard_backup:
    store: nas
    state: initialized

- name: Back up a VM before an upgrade
  blixard.core.blixard_backup:
    name: web1
  register: before

- name: Make sure that each web server has a recent backup
  blixard.core.blixard_backup:
    labels: {tier: web}
    max_age: 20h

- name: Verify the backups of a VM
  blixard.core.blixard_backup:
    name: web1
    state: verified

- name: Start a second VM from the newest backup
  blixard.core.blixard_backup:
    name: web1
    state: restored
    new_name: web1-check
    new_labels: {purpose: check}
    start: true

- name: Restore the root disk to a new volume
  blixard.core.blixard_backup:
    name: web1
    state: disk_restored
    new_volume: web1-rescue

- name: Stop the VM
  blixard.core.blixard_vm:
    name: web1
    state: stopped

- name: Restore the VM in place to its state before the upgrade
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
  description: >-
    For each VM, the new backup or the existing backup that satisfies O(max_age). For other states,
    the backups that were verified or deleted.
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
operations:
  description: >-
    The operations that were started, with the keys of RV(blixard.core.blixard_operation_info#module:operations).
    These replace the new backups, the VM or the volume in the result.
  type: list
  elements: dict
  returned: when O(detach) is set and work was started
  version_added: "0.16.0"
taken:
  description: Names of the VMs that got a new backup.
  type: list
  elements: str
  returned: when O(state=present)
failures:
  description: >-
    Error messages, keyed by the name of the VM whose backup failed or by the ID of the damaged
    backup.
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
  description: ID of the restored backup.
  type: str
  returned: when a VM, a disk, a file or the firmware state was restored
selection:
  description: Why the restored backup was chosen. Empty if O(backup) is given.
  type: str
  returned: when a VM was restored without O(detach)
  version_added: "0.17.0"
dest:
  description: Path of the restored file.
  type: str
  returned: when O(state=file_restored)
size:
  description: Size of the restored file in bytes.
  type: int
  returned: when O(state=file_restored)
sha256:
  description: SHA-256 of the restored file.
  type: str
  returned: when O(state=file_restored)
store:
  description: The store, with the keys of RV(blixard.core.blixard_backup_info#module:stores).
  type: dict
  returned: when O(state=initialized)
msg:
  description: A short summary.
  type: str
  returned: always
  sample: 2 backups taken, 1 recent enough
error:
  description: Details of the error, with the keys of RV(blixard.core.blixard_vm#module:error).
  type: dict
  returned: failure
"""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.blixard.core.plugins.module_utils._argspec import BACKUP
from ansible_collections.blixard.core.plugins.module_utils._backup import ensure
from ansible_collections.blixard.core.plugins.module_utils._module import run_and_exit


def main() -> None:
    module = AnsibleModule(supports_check_mode=True, **BACKUP)
    run_and_exit(module, ensure, module.check_mode)


if __name__ == "__main__":
    main()
