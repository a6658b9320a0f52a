#!/usr/bin/python

# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
module: blixard_vm_snapshot
short_description: Take, delete and revert to snapshots of a VM
version_added: "0.2.0"
description:
  - Creates or deletes a VM snapshot, or reverts the VM to a snapshot.
  - A snapshot contains the VM's disks, UEFI variables and TPM state and, if the VM is running, its
    memory. The guest is paused while its memory is saved.
  - Snapshots are stored inside the VM's disk and migrate with the VM.
  - A revert does not change a volume that was attached after the snapshot.
options:
  name:
    description: Name of the VM.
    type: str
    required: true
  snapshot:
    description: >-
      Name of the snapshot. The same characters are allowed as in VM names. Required unless
      O(state=pruned).
    type: str
  state:
    description:
      - V(present) takes the snapshot, unless a snapshot with that name exists. A failed snapshot is
        taken again.
      - V(absent) deletes the snapshot.
      - V(reverted) reverts the VM to the snapshot on every run. All changes since the snapshot are
        lost.
      - V(pruned) only applies O(keep).
    type: str
    choices: [present, absent, reverted, pruned]
    default: present
  max_age:
    description:
      - The greatest age, such as V(2h), at which an existing snapshot is used. The option guards against a snapshot
        that an earlier run has left under the same name.
      - With O(state=present), an older snapshot is deleted and taken again. With O(state=reverted), the task fails.
    type: str
    version_added: "0.18.0"
  keep:
    description:
      - Retention rules. A snapshot is deleted unless at least one rule keeps it. Set O(keep.last), O(keep.within) or both.
      - With O(state=present), the rules are applied after the new snapshot is complete. The snapshot named by
        O(snapshot) is never deleted.
      - If the limit on a VM's snapshots or a quota prevents the new snapshot, the oldest snapshots that the rules do not
        keep are deleted first, until it fits. The newest snapshot stays until the new one is complete.
      - Snapshots that have failed or are still being taken are neither counted nor deleted. Requires O(wait=true).
    type: dict
    version_added: "0.11.0"
    suboptions:
      last:
        description: Keep this many of the newest snapshots.
        type: int
      within:
        description: Keep the snapshots that are at most this old, such as V(12h) or V(7d).
        type: str
      prefix:
        description: Apply the rules only to snapshots whose names begin with this text. The default is all snapshots.
        type: str
  description:
    description: Free-form description of a new snapshot. An existing snapshot with another description causes a warning.
    type: str
  disk_only:
    description:
      - Omit the memory from a new snapshot, so that the guest is not paused. The guest agent freezes the
        file systems meanwhile. Without an agent, the snapshot is crash-consistent.
      - After a revert to such a snapshot, the VM is stopped unless O(power=running).
    type: bool
    default: false
    version_added: "0.14.0"
  power:
    description:
      - Power state of the VM after O(state=reverted).
      - V(as_it_was) is the power state at the time of the snapshot.
      - If the snapshot contains no memory, the VM boots with its current settings. If the snapshot
        contains memory, the VM resumes with the settings that it had at that time, until its next
        start.
    type: str
    choices: [as_it_was, running, stopped]
    default: as_it_was
  wait:
    description: Wait until the operation has finished.
    type: bool
    default: true
  wait_timeout:
    description: Seconds to wait before the task fails.
    type: float
    default: 300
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
  - module: blixard.core.blixard_vm
  - module: blixard.core.blixard_vm_info
"""

EXAMPLES = r"""
- name: Take a snapshot before the upgrade, and replace that of an earlier upgrade
  blixard.core.blixard_vm_snapshot:
    name: web1
    snapshot: before-upgrade
    description: web server 1.2
    max_age: 10m

- name: Revert to the snapshot, unless it is from an earlier upgrade
  blixard.core.blixard_vm_snapshot:
    name: web1
    snapshot: before-upgrade
    state: reverted
    max_age: 2h

- name: Revert to the snapshot and leave the VM stopped
  blixard.core.blixard_vm_snapshot:
    name: web1
    snapshot: before-upgrade
    state: reverted
    max_age: 2h
    power: stopped

- name: Delete the snapshot
  blixard.core.blixard_vm_snapshot:
    name: web1
    snapshot: before-upgrade
    state: absent

- name: Take a nightly snapshot, and keep those of the last week but at least three
  blixard.core.blixard_vm_snapshot:
    name: web1
    snapshot: nightly-{{ now(fmt='%Y%m%d') }}
    keep: {prefix: nightly-, within: 7d, last: 3}

- name: Delete all but the five newest snapshots
  blixard.core.blixard_vm_snapshot:
    name: web1
    state: pruned
    keep: {last: 5}
"""

RETURN = r"""
snapshot:
  description: The snapshot. Null if it is absent, and for a new snapshot in check mode.
  returned: success
  type: dict
  sample:
    name: before-upgrade
    description: web server 1.2
    state: ready
    created_at_ms: 1790000000000
    memory: true
    disk_only: false
    later_volumes: []
    power: running
    disk_mib: 20480
    code: ""
    message: ""
pruned:
  description: Names of the snapshots that O(keep) deleted, oldest first.
  returned: success
  type: list
  elements: str
  sample: [nightly-20260101]
  version_added: "0.11.0"
vm:
  description: The VM, if the task retrieved it. Null otherwise.
  returned: success
  type: dict
diff:
  description: The snapshot, or the snapshot that the VM is reverted to, before and after the task, as YAML.
  returned: success
  type: dict
msg:
  description: A short summary.
  returned: always
  type: str
  sample: snapshot before-upgrade of web1 taken in 2.4 s, with the guest's memory
error:
  description: Details of the error.
  returned: failure
  type: dict
  contains:
    code:
      description: Error code of the API.
      type: str
      sample: resource_exhausted
    message:
      description: Human-readable error message. The wording can change between versions.
      type: str
      sample: "not enough free space to save the guest's memory: 2048 MiB are needed, and 512 MiB are free"
    field:
      description: The request field or option that caused the error.
      type: str
      sample: snapshot
    reason:
      description:
        - Machine-readable cause of the error, such as V(not_ready), V(node_full) or V(fencing_required).
          Use this value in conditions instead of matching the message.
        - The meaning of a value never changes. Later versions add values.
      returned: when the daemon reports a reason
      type: str
      version_added: 0.11.0
    retry_after:
      description: Seconds to wait before a retry, if the API provides a value.
      type: float
    endpoint:
      description: The endpoint that returned the error. Empty if no endpoint was called.
      type: str
      sample: unix:///run/blixard/api.sock
"""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.blixard.core.plugins.module_utils._argspec import VM_SNAPSHOT
from ansible_collections.blixard.core.plugins.module_utils._module import run_and_exit
from ansible_collections.blixard.core.plugins.module_utils._snapshot_retention import ensure


def main():
    module = AnsibleModule(supports_check_mode=True, **VM_SNAPSHOT)
    run_and_exit(module, ensure, module.check_mode)


if __name__ == "__main__":
    main()
