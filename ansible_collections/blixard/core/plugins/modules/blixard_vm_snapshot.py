#!/usr/bin/python

# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
module: blixard_vm_snapshot
short_description: Take, delete and go back to snapshots of a VM
version_added: "0.2.0"
description:
  - Takes a snapshot of a VM, deletes one, or takes the VM back to it.
  - A snapshot holds the VM's disk and, where the VM is on, its memory. The guest stands still
    while its memory is written.
  - Snapshots lie in the VM's disk and go with the VM.
options:
  name:
    description: Name of the VM.
    type: str
    required: true
    aliases: [vm]
  snapshot:
    description: Name of the snapshot, of the characters that names of VMs have. Required unless O(state=pruned).
    type: str
  state:
    description:
      - V(present) takes the snapshot, unless there is one of that name. One that failed is taken again.
      - V(absent) deletes it.
      - V(reverted) takes the VM back to it, each time; what the VM did since is lost.
      - V(pruned) only applies O(keep). Added in version 0.11.0.
    type: str
    choices: [present, absent, reverted, pruned]
    default: present
  keep:
    description:
      - Retention rules. A snapshot is deleted unless at least one rule keeps it. Set O(keep.last), O(keep.within) or both.
      - With O(state=present), the rules are applied after the new snapshot is complete. The snapshot named by
        O(snapshot) is never deleted.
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
    description: Free text to keep with a new snapshot.
    type: str
  power:
    description:
      - What the VM does after O(state=reverted).
      - V(as_it_was) is what it did when the snapshot was taken.
      - A VM whose memory is not in the snapshot boots with its present settings. One whose memory is goes on
        with those it had then, until its next start.
    type: str
    choices: [as_it_was, running, stopped]
    default: as_it_was
  wait:
    description: Whether to wait until it is done.
    type: bool
    default: true
  wait_timeout:
    description: How many seconds to wait.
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
- name: Keep what is there before the upgrade
  blixard.core.blixard_vm_snapshot:
    name: web1
    snapshot: before-upgrade
    description: web server 1.2

- name: Go back to it
  blixard.core.blixard_vm_snapshot:
    name: web1
    snapshot: before-upgrade
    state: reverted

- name: Go back to it, and leave the VM off
  blixard.core.blixard_vm_snapshot:
    name: web1
    snapshot: before-upgrade
    state: reverted
    power: stopped

- name: Delete it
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
  description: The snapshot; null when it is absent, or in check mode when it is new.
  returned: success
  type: dict
  sample:
    name: before-upgrade
    description: web server 1.2
    state: ready
    created_at_ms: 1790000000000
    memory: true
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
  description: The VM, when it was looked at; else null.
  returned: success
  type: dict
diff:
  description: The snapshot, or what the VM is taken back to, before and after, as YAML texts.
  returned: success
  type: dict
msg:
  description: One line for people.
  returned: always
  type: str
  sample: snapshot before-upgrade of web1 taken in 2.4 s, with the guest's memory
error:
  description: What the API said, when the task failed.
  returned: failure
  type: dict
  contains:
    code:
      description: Error code of the API.
      type: str
      sample: resource_exhausted
    message:
      description: One sentence.
      type: str
      sample: "no space for the guest's memory: 2048 MiB, and 512 MiB are free"
    field:
      description: The field of the request, or the option, that the error is about.
      type: str
      sample: snapshot
    retry_after:
      description: Seconds after which to try again, if the API knows.
      type: float
    endpoint:
      description: Which endpoint said so; empty when none was asked.
      type: str
      sample: unix:///run/blixard/api.sock
"""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.blixard.core.plugins.module_utils._argspec import VM_SNAPSHOT
from ansible_collections.blixard.core.plugins.module_utils._module import finish
from ansible_collections.blixard.core.plugins.module_utils._snapshot_retention import ensure


def main():
    module = AnsibleModule(supports_check_mode=True, **VM_SNAPSHOT)
    finish(module, ensure, module.check_mode)


if __name__ == "__main__":
    main()
