#!/usr/bin/python

# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
module: blixard_restore_pause
short_description: Resume backups and cleanup after a restore of a Blixard cluster's state
version_added: "0.17.0"
description:
  - After a restore of the cluster state, backup schedules, off-site copies, pruning and cleanup are paused.
    This module ends or begins that pause.
  - Check the data of the VMs before you resume. Overdue backups start at once, and the retention rules then
    delete older backups.
  - A rehearsal cannot be resumed.
options:
  state:
    description: Whether backups and cleanup are paused.
    type: str
    choices: [paused, resumed]
    required: true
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
  - module: blixard.core.blixard_cluster_backup
"""

EXAMPLES = r"""
- name: Resume backups and cleanup
  blixard.core.blixard_restore_pause:
    state: resumed
"""

RETURN = r"""
diff:
  description: The state before and after the task.
  type: dict
  returned: success
plan:
  description:
    - How far the state has caught up with the data. Use check mode to read the plan before you resume.
    - The lists C(changes), C(undecided) and C(deletions) say what newer data has updated, what is kept for your
      decision, and what the end of the pause deletes.
    - The data of C(awaited_nodes) and C(awaited_pools) has not been compared with the state. C(is_catching_up) is
      true while a reachable node is still comparing.
    - C(deleted_vms) has the UUIDs of the VMs that seem to have been deleted after the state backup.
  type: dict
  returned: success
  version_added: "0.18.0"
msg:
  description: A short summary.
  type: str
  returned: always
  sample: the restore pause updated
error:
  description: Details of the error, with the keys of RV(blixard.core.blixard_vm#module:error).
  type: dict
  returned: failure
"""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.blixard.core.plugins.module_utils._argspec import RESTORE_PAUSE
from ansible_collections.blixard.core.plugins.module_utils._module import run_and_exit
from ansible_collections.blixard.core.plugins.module_utils._restore_pause import ensure


def main() -> None:
    module = AnsibleModule(supports_check_mode=True, **RESTORE_PAUSE)
    run_and_exit(module, ensure, module.check_mode)


if __name__ == "__main__":
    main()
