#!/usr/bin/python

# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
module: blixard_vm_migrate
short_description: Migrate a VM to another node
version_added: "0.7.0"
description:
  - Migrates a VM with its root disk and volumes to another node of the cluster. A running guest is
    live-migrated, with a short downtime.
  - The cluster runs the migration, so it continues after the task ends. If the task runs again in
    the meantime, it waits for the existing migration and does not start another.
options:
  name:
    description: Name of the VM.
    type: str
    required: true
  node:
    description:
      - The target node. A VM that is already on this node is not changed.
      - If omitted, the VM migrates to the most suitable node every time the task runs.
    type: str
  live:
    description: >-
      Require a live migration, and fail if the VM is stopped. By default, a stopped VM is migrated
      offline.
    type: bool
    default: false
  offline:
    description:
      - Shut a running guest down, migrate it offline, and start it on the target node. Use this if
        live migration is not possible because the nodes' CPUs differ.
      - Mutually exclusive with O(live).
    type: bool
    default: false
  force:
    description:
      - Migrate even if advisory checks fail, for example if the target has too little free memory.
        Mandatory checks still apply.
      - RV(operation.notes) lists the checks that were overridden.
    type: bool
    default: false
  limit:
    description: Bandwidth limit per second, in MiB or with a unit, such as V(1GiB).
    type: str
  wait:
    description: Wait until the migration has finished.
    type: bool
    default: true
  wait_timeout:
    description: Seconds to wait before the task fails. The migration continues after a timeout.
    type: float
    default: 604800.0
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
- name: Migrate web1 to node2
  blixard.core.blixard_vm_migrate:
    name: web1
    node: node2

- name: List the VMs on the node that needs maintenance
  blixard.core.blixard_vm_info:
    node: node1
  register: here

- name: Migrate the VMs one at a time
  blixard.core.blixard_vm_migrate:
    name: "{{ item.spec.name }}"
  loop: "{{ here.vms }}"

- name: Migrate a VM that does not support live migration
  blixard.core.blixard_vm_migrate:
    name: db1
    node: node2
    offline: true
"""

RETURN = r"""
operation:
  description:
    - Last observed status of the migration. Null if the VM was already on the target node.
    - In check mode, this is the planned operation, which has no ID.
  returned: success
  type: dict
  contains:
    id:
      description: ID of the operation, for C(blixard operation follow) and C(blixard operation cancel).
      type: str
      sample: 5f0c91aa
    state:
      description: State of the operation. The final states are V(completed), V(failed) and V(cancelled).
      type: str
      sample: completed
    name:
      description: Name of the VM.
      type: str
      sample: web1
    source:
      description: The source node.
      type: str
      sample: node1
    target:
      description: The target node.
      type: str
      sample: node2
    way:
      description: >-
        V(live) for a live migration, V(offline) for a stopped VM, or V(restart) for a VM that is
        shut down for the migration.
      type: str
      sample: live
    data_path:
      description:
        - How the disks and the memory reach the target.
        - In check mode, the path that a migration would use now.
      returned: once the source node has chosen the path
      type: dict
      contains:
        path:
          description: >-
            V(native) for QEMU's native TLS, directly between the two QEMU processes, or V(tunnel)
            for the tunnel between the two nodes.
          type: str
          sample: native
        reason:
          description: Why native TLS is not used. Empty if it is used.
          type: str
          sample: ""
        compression:
          description: The algorithm that compresses the memory.
          returned: if the memory is compressed
          type: str
          sample: zstd
          version_added: 0.16.0
        compression_reason:
          description: Why the memory is compressed, or why compression is wanted but impossible.
          returned: if there is such a reason
          type: str
          sample: the link carries about 112 MiB/s
          version_added: 0.16.0
    replica:
      description:
        - How the migration uses the VM's replica on the target.
        - In check mode, what a migration would do now.
      returned: if the target has a replica of the VM
      type: dict
      contains:
        used:
          description: >-
            Whether only the changed blocks are sent. The disks on the source then become the
            replica.
          type: bool
          sample: true
        reason:
          description: Why the complete disks are copied. Empty if the replica is used.
          type: str
          sample: ""
        changed_bytes:
          description: The size of the blocks that the replica lacks.
          type: int
          sample: 33554432
    message:
      description: What the operation is waiting for, or why it failed.
      type: str
      sample: ""
    notes:
      description: Side effects of the migration, and the checks that were overridden.
      type: list
      elements: str
      sample: []
    progress:
      description: Progress of the data transfer.
      type: dict
      contains:
        bytes_done:
          description: Bytes copied.
          type: int
          sample: 1288490188
        bytes_total:
          description: >-
            Total bytes to copy. In check mode, the amount of data on the VM's disks and in its
            memory.
          type: int
          sample: 1288490188
        bytes_per_second:
          description: >-
            Transfer rate. In check mode, the rate of earlier migrations between the two nodes, or
            0.
          type: int
          sample: 0
        downtime_ms:
          description: How long the guest was paused, in milliseconds.
          type: int
          sample: 240
    seconds_left:
      description: Estimated remaining time in seconds, or 0 if unknown.
      type: int
      sample: 0
    created_at_ms:
      description: Start of the operation, as Unix time in milliseconds.
      type: int
      sample: 1790000000000
    since_ms:
      description: Time of the last state change, as Unix time in milliseconds.
      type: int
      sample: 1790000012300
node:
  description: The node that hosts the VM, or that will host it when the operation has finished.
  returned: success
  type: str
  sample: node2
diff:
  description: The VM's node before and after the task, as YAML.
  returned: success
  type: dict
msg:
  description: A short summary. In check mode, it includes size and time estimates if available.
  returned: always
  type: str
  sample: web1 migrated from node1 to node2 in 12.3 s; downtime 0.24 s
error:
  description: Details of the error.
  returned: failure
  type: dict
  contains:
    code:
      description: Error code of the API.
      type: str
      sample: failed_precondition
    message:
      description: Human-readable error message. The wording can change between versions.
      type: str
      sample: "there is no network lan on node node2"
    field:
      description: The request field or option that caused the error.
      type: str
      sample: target_node_id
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
from ansible_collections.blixard.core.plugins.module_utils._argspec import VM_MIGRATE
from ansible_collections.blixard.core.plugins.module_utils._migrate import ensure
from ansible_collections.blixard.core.plugins.module_utils._module import run_and_exit


def main():
    module = AnsibleModule(supports_check_mode=True, **VM_MIGRATE)
    run_and_exit(module, ensure, module.check_mode)


if __name__ == "__main__":
    main()
