#!/usr/bin/python

# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
module: blixard_maintenance_lock
short_description: Get a Blixard cluster's permission to take hosts down
version_added: "0.18.0"
description:
  - Acquires, renews or releases the cluster's maintenance lock. The cluster grants the lock to one owner at a time,
    and only if it keeps its quorum without O(nodes).
  - By default, the owner is the playbook run. The controller then renews the lock in the background until the run
    ends, through the host of the latest task. The next run takes over the lock of a killed run.
options:
  state:
    description:
      - V(acquired) acquires the lock, or changes the owner's lock.
      - V(renewed) fails if the owner has lost the lock. With O(nodes), it then acts like V(acquired). Use it just
        before each disruptive step.
      - V(released) releases the owner's lock, and leaves the lock of any other owner.
    type: str
    choices: [acquired, renewed, released]
    default: acquired
  owner:
    description:
      - The owner of a lock that outlasts the run. Such a lock is not renewed in the background.
      - An ad hoc command needs an owner, because its run ends at once.
    type: str
  nodes:
    description: The nodes that will be down at the same time. By default, the lock keeps its nodes.
    type: list
    elements: str
  keep_nodes:
    description:
      - The nodes that stay in the lock in addition to O(nodes), if the lock has them.
      - The nodes that other hosts of the play's batch have got in the same task always stay. The quorum check
        therefore counts the whole batch, and the task fails for the hosts that the quorum cannot spare.
    type: list
    elements: str
    default: []
    version_added: "0.19.0"
  reason:
    description: The reason to show to others. By default, the lock keeps its reason.
    type: str
  ttl:
    description:
      - The time after its last renewal at which the lock expires, in seconds or such as V(2h). V(0) means never.
      - A new lock gets V(60), or V(0) if O(owner) is set.
    type: int
  quorum:
    description:
      - V(keep) waits until the cluster has a quorum without O(nodes).
      - V(keep_if_possible) does so only in a cluster of at least three voters.
      - V(ignore) does not check the quorum.
    type: str
    choices: [keep, keep_if_possible, ignore]
    default: keep
  skip_if:
    description:
      - The conditions in which the task succeeds without the lock, so that a playbook can repair a host.
      - V(no_daemon) means that nothing listens on the Unix socket. V(no_quorum) means that the node reaches no quorum.
    type: list
    elements: str
    choices: [no_daemon, no_quorum]
    default: []
  lock_timeout:
    description:
      - Seconds to wait for another owner to release the lock.
      - Even with V(0), the task waits until it can tell a live run from a killed run.
    type: float
    default: 0
  wait_timeout:
    description: Seconds to wait for the quorum.
    type: float
    default: 0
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
  - module: blixard.core.blixard_node
"""

EXAMPLES = r"""
- name: Get permission to take node2 down
  blixard.core.blixard_maintenance_lock:
    nodes: [node2]
    reason: firmware update
    quorum: keep_if_possible

- name: Release the lock
  blixard.core.blixard_maintenance_lock:
    state: released
"""

RETURN = r"""
lock:
  description: The lock after the task, or null if the lock is free or was not used.
  type: dict
  returned: success
  sample: {owner: alice, reason: new memory, nodes: [node2], ttl_seconds: 0, acquired_at_ms: 1798761600000, renewed_age_ms: 5000}
description:
  description: A sentence that names the owner, the nodes and the reason of RV(lock).
  type: str
  returned: when the lock is held
  version_added: "0.19.0"
  sample: alice holds the maintenance lock for node2 (new memory)
acquired:
  description: Whether the owner got the lock in this task, and did not hold it before.
  type: bool
  returned: success
waited:
  description: Whether the task had to wait, so that facts from before the task may be out of date.
  type: bool
  returned: success
diff:
  description: The state before and after the task.
  type: dict
  returned: when the lock is used
msg:
  description: A short summary.
  type: str
  returned: always
  sample: maintenance lock updated
error:
  description: Details of the error, with the keys of RV(blixard.core.blixard_vm#module:error).
  type: dict
  returned: failure
"""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.blixard.core.plugins.module_utils._argspec import MAINTENANCE_LOCK
from ansible_collections.blixard.core.plugins.module_utils._module import run_and_exit
from ansible_collections.blixard.core.plugins.module_utils._maintenance_lock import ensure


def main() -> None:
    module = AnsibleModule(supports_check_mode=True, **MAINTENANCE_LOCK)
    run_and_exit(module, ensure, module.check_mode)


if __name__ == "__main__":
    main()
