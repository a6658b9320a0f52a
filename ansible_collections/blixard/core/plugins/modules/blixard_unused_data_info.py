#!/usr/bin/python

# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
module: blixard_unused_data_info
short_description: List the data that no Blixard VM uses
version_added: "0.19.0"
description:
  - Lists deleted VMs, old disks, the trash, orphans, and the disks of other clusters and nodes. Needs an administrator for all tenants.
options:
  node:
    description: Node whose data is listed. The default is all nodes that answer.
    type: str
  pool:
    description: Pool whose data is listed, or V(default) for the data directory. The default is all storage.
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
- name: List the unused data of a node
  blixard.core.blixard_unused_data_info:
    node: node2
  register: unused
"""

RETURN = r"""
entries:
  description: >-
    The entries, each with C(id), C(kind), C(name), C(uuid), C(node), C(pool), C(paths), C(size_bytes), C(origin), C(restore_command),
    C(delete_command), C(note), C(is_adoptable), C(is_importable), C(expires_at_ms) and C(is_protected).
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
from ansible_collections.blixard.core.plugins.module_utils._argspec import UNUSED_DATA_INFO
from ansible_collections.blixard.core.plugins.module_utils._module import run_and_exit
from ansible_collections.blixard.core.plugins.module_utils._unused_data import info


def main() -> None:
    module = AnsibleModule(supports_check_mode=True, **UNUSED_DATA_INFO)
    run_and_exit(module, info)


if __name__ == "__main__":
    main()
