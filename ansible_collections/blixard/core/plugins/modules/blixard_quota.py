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
  - Sets the resource limits of a tenant. V(0) means no limit. A tenant that exceeds a new limit
    keeps its existing resources.
  - Omitted limits keep their values, and a new quota copies them from the default quota. If no
    limit is given, the task changes nothing. Use M(blixard.core.blixard_quota_info) to read limits
    and usage.
options:
  tenant:
    description:
      - Name of the tenant. V(*) is the default quota, which applies to all tenants that have no
        quota of their own, except V(default) and V(shared).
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
    description: Total memory, in MiB or with a unit, such as V(64GiB).
    type: str
  disk:
    description: Total disk space, in MiB or with a unit, such as V(1TiB).
    type: str
  images:
    description: Number of images.
    type: int
  backups:
    description: Number of backups in each backup store.
    type: int
  backup_size:
    description: >-
      Total size of the disks in the backups of each store, in MiB or with a unit, such as V(10TiB).
    type: str
  image_size:
    description: Total size of the tenant's image files, in MiB or with a unit, such as V(50GiB).
    type: str
    version_added: "0.18.0"
  saved_memory:
    description: Total guest memory in snapshots, in MiB or with a unit, such as V(64GiB).
    type: str
    version_added: "0.18.0"
  devices:
    description: Number of host devices, including those of stopped VMs.
    type: int
    version_added: "0.18.0"
  dedicated_cpus:
    description: Number of dedicated CPUs, including those of stopped VMs. V(0) allows none.
    type: int
    version_added: "0.20.0"
  default_cpu_weight:
    description: >-
      The O(blixard.core.blixard_vm#module:cpu_weight) of a new VM that does not set it.
    type: int
    version_added: "0.20.0"
  max_cpu_weight:
    description: >-
      The highest O(blixard.core.blixard_vm#module:cpu_weight) of each VM.
      V(0) means O(default_cpu_weight), and at least 100.
    type: int
    version_added: "0.20.0"
  default_cpu_limit:
    description: >-
      The O(blixard.core.blixard_vm#module:cpu_limit) of a new VM that does not set it, in CPUs.
    type: float
    version_added: "0.20.0"
  max_cpu_limit:
    description: >-
      The highest O(blixard.core.blixard_vm#module:cpu_limit) of each VM, in CPUs.
    type: float
    version_added: "0.20.0"
  default_disk_rate_limit:
    description: >-
      The O(blixard.core.blixard_vm#module:disk_rate_limit) of a new VM that does not set it, in MiB per second or with a unit.
    type: str
    version_added: "0.20.0"
  max_disk_rate_limit:
    description: >-
      The highest O(blixard.core.blixard_vm#module:disk_rate_limit) of each VM, in MiB per second or with a unit.
    type: str
    version_added: "0.20.0"
  default_disk_iops_limit:
    description: >-
      The O(blixard.core.blixard_vm#module:disk_iops_limit) of a new VM that does not set it.
    type: int
    version_added: "0.20.0"
  max_disk_iops_limit:
    description: >-
      The highest O(blixard.core.blixard_vm#module:disk_iops_limit) of each VM.
    type: int
    version_added: "0.20.0"
  default_network_rate_limit:
    description: >-
      The O(blixard.core.blixard_vm#module:network_rate_limit) of a new VM that does not set it, in Mbit per second or with a unit.
    type: str
    version_added: "0.20.0"
  max_network_rate_limit:
    description: >-
      The highest O(blixard.core.blixard_vm#module:network_rate_limit) of each VM, in Mbit per second or with a unit.
    type: str
    version_added: "0.20.0"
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
- name: Set the quota of a tenant
  blixard.core.blixard_quota:
    tenant: acme
    vms: 20
    memory: 64GiB

- name: Remove the quota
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
      description: Whether the tenant has its own quota.
      type: bool
    limits:
      description: The limits that apply. Check mode shows the old ones for a removal.
      type: dict
      sample: {vms: 20, vcpus: 0, memory_mib: 65536, disk_mib: 0, images: 0}
    used:
      description: The tenant's usage, with the same keys as the limits.
      type: dict
    extra_limits:
      description: The limits for image files, saved memory and host devices.
      type: dict
      sample: {image_mib: 51200, saved_memory_mib: 0, devices: 2}
      version_added: "0.18.0"
    extra_used:
      description: The tenant's usage, with the same keys as RV(quota.extra_limits).
      type: dict
      version_added: "0.18.0"
    vm_limits:
      description: The default and the highest settings of each VM, named after the fields of the API.
      type: dict
      sample: {default_cpu_weight: 0, max_cpu_weight: 200, max_cpu_limit: 4.0}
      version_added: "0.20.0"
    dedicated_cpus_used:
      description: The number of dedicated CPUs of the tenant's VMs.
      type: int
      version_added: "0.20.0"
    backup_limits:
      description: The limits for each backup store.
      type: dict
      sample: {backups: 100, backup_mib: 0}
    backup_used:
      description: >-
        The tenant's usage in the store where it is highest. Null if there is no backup limit, after
        a change, or if the usage is unknown.
      type: dict
msg:
  description: A short summary.
  type: str
  returned: always
  sample: quota of acme created
error:
  description: Details of the error, with the keys of RV(blixard.core.blixard_vm#module:error).
  type: dict
  returned: failure
"""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.blixard.core.plugins.module_utils._argspec import QUOTA
from ansible_collections.blixard.core.plugins.module_utils._module import run_and_exit
from ansible_collections.blixard.core.plugins.module_utils._quota import ensure


def main() -> None:
    module = AnsibleModule(supports_check_mode=True, **QUOTA)
    run_and_exit(module, ensure, module.check_mode)


if __name__ == "__main__":
    main()
