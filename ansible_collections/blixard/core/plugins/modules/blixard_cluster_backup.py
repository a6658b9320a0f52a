#!/usr/bin/python

# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
module: blixard_cluster_backup
short_description: Back up the state of a Blixard cluster to a file
version_added: "0.9.0"
description:
  - Writes the replicated state of a running cluster to a file that C(blixardd --restore) can
    restore. The file contains the records of VMs, images, volumes and nodes, and no plaintext
    secrets.
  - The file does not contain disks, images or the C(/var/lib/blixard/pki) directory of a voter.
    Back these up separately.
  - The task reports a change if the state has changed since the file was written.
options:
  dest:
    description:
      - Path of the file to write, on the host that calls the API (see O(transport)). The directory
        must exist.
      - The file is verified by its checksum, gets mode 0600, and atomically replaces an existing
        file.
    type: path
    required: true
  force:
    description: If V(false), an existing file is not overwritten.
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
  - module: blixard.core.blixard_vm_export
  - module: blixard.core.blixard_image_export
"""

EXAMPLES = r"""
- name: Back up the cluster state to one file per day
  blixard.core.blixard_cluster_backup:
    dest: "state-{{ now(utc=true, fmt='%F') }}.backup"
    force: false
"""

RETURN = r"""
dest:
  description: Path of the file.
  type: str
  returned: success, unless check mode cannot compare
size:
  description: Size of the file in bytes.
  type: int
  returned: success, unless check mode cannot compare
sha256:
  description: SHA-256 checksum of the file.
  type: str
  returned: success, unless check mode cannot compare
msg:
  description: A short summary.
  type: str
  returned: always
  sample: /srv/state.backup on node1 created
error:
  description: Details of the error, with the keys of RV(blixard.core.blixard_vm#module:error).
  type: dict
  returned: failure
"""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.blixard.core.plugins.module_utils._argspec import CLUSTER_BACKUP
from ansible_collections.blixard.core.plugins.module_utils._exports import back_up_state
from ansible_collections.blixard.core.plugins.module_utils._module import run_and_exit


def main() -> None:
    module = AnsibleModule(supports_check_mode=True, **CLUSTER_BACKUP)
    run_and_exit(module, back_up_state, module.check_mode)


if __name__ == "__main__":
    main()
