#!/usr/bin/python

# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
module: blixard_quota
short_description: Manage a tenant's quota in a Blixard cluster
version_added: "0.9.0"
description:
  - Limits what a tenant may have. V(0) means no limit. A tenant that is above a new limit keeps what it has.
  - Limits that are not given stay as they are; a new quota takes them from the default quota. Without any
    limit the task changes nothing. Use M(blixard.core.blixard_quota_info) to read limits and usage.
  - Needs Blixard 0.9.0 or later.
options:
  tenant:
    description:
      - Name of the tenant. V(*) is the default quota, for all tenants without their own except V(default) and
        V(shared).
    type: str
    required: true
  state:
    description: V(absent) removes the tenant's own quota, so that the default quota applies.
    type: str
    choices: [present, absent]
    default: present
  vms:
    description: Number of VMs.
    type: int
  vcpus:
    description: Total virtual CPUs.
    type: int
  memory:
    description: Total memory, in MiB or with a unit, as V(64GiB).
    type: str
  disk:
    description: Total disk space, in MiB or with a unit, as V(1TiB).
    type: str
  images:
    description: Number of images.
    type: int
  backups:
    description: Number of backups in each backup store.
    type: int
  backup_size:
    description: Total size of the disks in the backups of each store, in MiB or with a unit, as V(10TiB).
    type: str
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
  - module: blixard.core.blixard_token
  - module: blixard.core.blixard_policy
"""

EXAMPLES = r"""
- name: Limit a team
  blixard.core.blixard_quota:
    tenant: acme
    vms: 20
    memory: 64GiB

- name: Remove its quota
  blixard.core.blixard_quota:
    tenant: acme
    state: absent
"""

RETURN = r"""
quota:
  description: The quota after the task.
  type: dict
  returned: success
  contains:
    tenant:
      description: Name of the tenant.
      type: str
    own:
      description: Whether it has a quota of its own.
      type: bool
    limits:
      description: The limits that apply. Check mode shows the old ones for a removal.
      type: dict
      sample: {vms: 20, vcpus: 0, memory_mib: 65536, disk_mib: 0, images: 0}
    used:
      description: What it uses, with the same keys.
      type: dict
    backup_limits:
      description: The limits for each backup store.
      type: dict
      sample: {backups: 100, backup_mib: 0}
    backup_used:
      description: What it uses in its fullest store. Null without a backup limit, after a change, and if unknown.
      type: dict
msg:
  description: A short summary.
  type: str
  returned: always
  sample: quota of acme created
error:
  description: The error, with the keys of RV(blixard.core.blixard_vm#module:error).
  type: dict
  returned: failure
"""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.blixard.core.plugins.module_utils._argspec import QUOTA
from ansible_collections.blixard.core.plugins.module_utils._module import finish
from ansible_collections.blixard.core.plugins.module_utils._quota import ensure


def main() -> None:
    module = AnsibleModule(supports_check_mode=True, **QUOTA)
    finish(module, ensure, module.check_mode)


if __name__ == "__main__":
    main()
