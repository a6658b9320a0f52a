#!/usr/bin/python

# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
module: blixard_trash
short_description: Restore or purge data in the trash of a Blixard node
version_added: "0.18.0"
description:
  - Changes an entry that M(blixard.core.blixard_trash_info) lists. Needs an administrator for all tenants.
options:
  node:
    description: Node that lists the entry.
    type: str
    required: true
  id:
    description: ID of the entry.
    type: str
    required: true
  state:
    description:
      - V(trashed) moves refused or restored data to the trash, where the data expires.
      - V(restored) moves the data back to its former paths.
      - V(absent) deletes the data permanently.
    type: str
    choices: [trashed, restored, absent]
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
"""

EXAMPLES = r"""
- name: Free the space of an entry
  blixard.core.blixard_trash:
    node: node2
    id: 3f9c1a7e52
    state: absent
"""

RETURN = r"""
entry:
  description: The entry, with the keys of RV(blixard.core.blixard_trash_info#module:entries). In check mode, the entry is unchanged.
  type: dict
  returned: success, unless O(state=absent)
diff:
  description: The state before and after the task.
  type: dict
  returned: success
msg:
  description: A short summary.
  type: str
  returned: always
error:
  description: Details of the error, with the keys of RV(blixard.core.blixard_vm#module:error).
  type: dict
  returned: failure
"""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.blixard.core.plugins.module_utils._argspec import TRASH
from ansible_collections.blixard.core.plugins.module_utils._module import run_and_exit
from ansible_collections.blixard.core.plugins.module_utils._trash import apply


def main() -> None:
    module = AnsibleModule(supports_check_mode=True, **TRASH)
    run_and_exit(module, apply, module.check_mode)


if __name__ == "__main__":
    main()
