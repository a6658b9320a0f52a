#!/usr/bin/python

# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
module: blixard_vm_recover
short_description: Fail over a VM from a failed Blixard node to another node
version_added: "0.10.0"
description:
  - Fails a VM over to a node that has a replica or the VM's shared pool, if the VM's host is
    powered off, has lost the VM's storage, or cannot start the VM.
  - Writes made after the last replica update are not in the replica. Disks that remain on the old
    host are kept until you delete them with M(blixard.core.blixard_old_disk).
  - A VM that was stopped stays stopped.
  - The replica's data is normally verified after the guest has started. M(blixard.core.blixard_vm_info)
    returns the result in C(status.protection.verification).
options:
  name:
    description: Name of the VM. Either this or O(all) is required.
    type: str
  all:
    description: >-
      Fail over all VMs of O(from_node). If the failover of a VM fails, the other failovers continue
      and the task fails at the end.
    type: bool
    version_added: "0.11.0"
  from_node:
    description:
      - The failed node. A VM that is on another node is not changed, so the task is idempotent.
      - Required unless O(old_disk) or O(keep_disks) is set.
    type: str
  old_disk:
    description:
      - The ID of an old disk to which the VM O(name) returns, as listed by C(blixard vm old-disk list).
      - A reachable node first shuts the guest down. The disks that the VM leaves become an old disk.
      - Nothing changes if the VM's last failover was the return to this disk.
    type: str
    version_added: "0.17.0"
  tenant:
    description: With an O(old_disk) of the VM's former tenant, give its data to the VM's tenant, which this option must name.
    type: str
    version_added: "0.20.0"
  keep_disks:
    description:
      - Do not fail over. Keep the disks of the VM O(name) although they have gone back in time.
        The newer replicas become old disks, and new backups rank above the existing backups.
      - Nothing changes unless the VM has C(status.rolled_back). The task does not start the VM.
    type: bool
    version_added: "0.19.0"
  node:
    description: The node whose replica to use. The default is the node with the newest replica.
    type: str
  host_is_off:
    description:
      - Confirm that the host of O(from_node) is powered off (fenced). If that host is still
        running, the VM runs twice (split brain).
      - Required if the node is unreachable. Not required if the node is reachable and has lost the
        disk.
      - If the confirmation is missing, check mode warns and does not fail.
    type: bool
    default: false
  force:
    description:
      - Override the VM's placement rules, and a cordon of the replica's node.
      - With O(old_disk), also accept the risks to data that the refusal names.
    type: bool
    default: false
  wait:
    description: Wait until the VM is running.
    type: bool
    default: true
  wait_timeout:
    description: Seconds to wait before the task fails.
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
  - blixard.core.connection
author:
  - Blixard contributors (!UNKNOWN)
seealso:
  - module: blixard.core.blixard_vm
  - module: blixard.core.blixard_vm_migrate
"""

EXAMPLES = r"""
- name: Fail over every VM of a failed host to its newest replica
  blixard.core.blixard_vm_recover:
    all: true
    from_node: node3
    host_is_off: true
"""

RETURN = r"""
vm:
  description: The VM, with the keys of RV(blixard.core.blixard_vm#module:vm).
  type: dict
  returned: success, with O(name)
vms:
  description: The VMs that failed over, each as in RV(vm).
  type: list
  elements: dict
  returned: with O(all)
recoveries:
  description: The failover of each of these VMs, with C(name) and the keys of RV(recovery).
  type: list
  elements: dict
  returned: with O(all)
failures:
  description: Error messages, keyed by the name of each VM that could not fail over.
  type: dict
  returned: with O(all)
recovery:
  description: The failover that brought the VM to its node. Null if the VM did not get there by a failover.
  type: dict
  returned: success, with O(name)
  contains:
    source:
      description: The VM's former node.
      type: str
    target:
      description: The node whose replica was used.
      type: str
    at_ms:
      description: Time of the failover, as Unix time in milliseconds.
      type: int
    copy_at_ms:
      description: Time of the replica. Later writes of the guest are not in the replica.
      type: int
    starts:
      description: Whether the guest is started after the failover.
      type: bool
    from_pool:
      description: Whether the VM keeps its disks on shared pools, and loses only unflushed writes.
      type: bool
      version_added: "0.13.0"
    old_disk:
      description: The old disk that the VM has returned to. Empty for any other failover.
      type: str
      version_added: "0.17.0"
    off_since:
      description: >-
        Whether the VM's node confirms that the guest has been off since the last replica update, so
        that no data is lost.
      type: bool
    notes:
      description: >-
        Other data that the replica lacks, and side effects of the failover. The task also prints
        each note as a warning.
      type: list
      elements: str
msg:
  description: A short summary.
  type: str
  returned: always
  sample: web1 failed over to node2, from a replica that was 48 s old
error:
  description: Details of the error, with the keys of RV(blixard.core.blixard_vm#module:error).
  type: dict
  returned: failure
"""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.blixard.core.plugins.module_utils._argspec import VM_RECOVER
from ansible_collections.blixard.core.plugins.module_utils._module import run_and_exit
from ansible_collections.blixard.core.plugins.module_utils._recover import ensure


def main() -> None:
    module = AnsibleModule(supports_check_mode=True, **VM_RECOVER)
    run_and_exit(module, ensure, module.check_mode)


if __name__ == "__main__":
    main()
