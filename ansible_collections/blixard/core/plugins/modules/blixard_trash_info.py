#!/usr/bin/python

# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
module: blixard_trash_info
short_description: List the trash of a Blixard node
version_added: "0.18.0"
description:
  - Lists the data that a node has moved to its trash, or refuses to delete. Needs an administrator for all tenants.
options:
  node:
    description: Node whose trash is listed. The default is the node that receives the call.
    type: str
attributes:
  check_mode:
    support: full
  diff_mode:
    support: N/A
    details: This module changes nothing.
  action:
    support: full
extends_documentation_fragment:
  - blixard.core.attributes
  - blixard.core.connection
author:
  - Blixard contributors (!UNKNOWN)
"""

EXAMPLES = r"""
- name: List the trash of a node
  blixard.core.blixard_trash_info:
    node: node2
  register: trash
"""

RETURN = r"""
entries:
  description: >-
    The entries, each with C(id), C(node), C(kind), C(key), C(name), C(state), C(refusal), C(paths), C(size_bytes), C(since_ms), C(expires_at_ms),
    C(is_recorded) and C(tenant).
  type: list
  elements: dict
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
from ansible_collections.blixard.core.plugins.module_utils._argspec import TRASH_INFO
from ansible_collections.blixard.core.plugins.module_utils._module import run_and_exit
from ansible_collections.blixard.core.plugins.module_utils._trash import info


def main() -> None:
    module = AnsibleModule(supports_check_mode=True, **TRASH_INFO)
    run_and_exit(module, info)


if __name__ == "__main__":
    main()
