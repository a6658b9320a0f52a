#!/usr/bin/python

# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
module: blixard_support
short_description: Save the diagnostics of a Blixard cluster to an archive
version_added: "0.15.0"
description:
  - Writes the same archive as C(blixard support), with the cluster's problems and each reachable
    node's versions, settings, host checks and recent logs. A missing node or file causes a warning.
  - The archive contains names and addresses, but no tokens, keys, passwords or user-data.
  - Requires the role C(admin) without tenants, and works without quorum.
  - Check mode verifies the permission and collects nothing.
options:
  dest:
    description:
      - Path of the C(.tar.gz) file, on the host that calls the API (see O(transport)). The directory
        must exist. The file gets mode 0600.
    type: path
    required: true
  force:
    description:
      - If V(true), an existing file is replaced. The task then always reports a change, because the
        logs differ each time.
      - If V(false), an existing file is kept, and nothing is collected.
    type: bool
    default: true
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
  - module: blixard.core.blixard_cluster_info
"""

EXAMPLES = r"""
- name: Collect diagnostics for a bug report
  blixard.core.blixard_support:
    dest: support.tar.gz
"""

RETURN = r"""
dest:
  description: Path of the file.
  type: str
  returned: success, unless check mode cannot reach the cluster
size:
  description: Size of the file in bytes.
  type: int
  returned: success, unless check mode would write the file
sha256:
  description: SHA-256 checksum of the file.
  type: str
  returned: success, unless check mode would write the file
nodes:
  description: Names of the nodes that the archive describes.
  type: list
  elements: str
  returned: when the file was written
msg:
  description: A short summary.
  type: str
  returned: always
  sample: /srv/support.tar.gz on node1 created
error:
  description: Details of the error, with the keys of RV(blixard.core.blixard_vm#module:error).
  type: dict
  returned: failure
"""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.blixard.core.plugins.module_utils._argspec import SUPPORT
from ansible_collections.blixard.core.plugins.module_utils._exports import save_support_archive
from ansible_collections.blixard.core.plugins.module_utils._module import run_and_exit


def main() -> None:
    module = AnsibleModule(supports_check_mode=True, **SUPPORT)
    run_and_exit(module, save_support_archive, module.check_mode)


if __name__ == "__main__":
    main()
