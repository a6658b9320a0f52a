#!/usr/bin/python

# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
module: blixard_domain_info
short_description: List the libvirt domains that a Blixard node could adopt
version_added: "0.9.0"
description:
  - Lists the libvirt domains that the cluster does not manage, on the node that receives the
    request. Requires the admin role.
options:
  name:
    description: Only the domain of this name.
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
seealso:
  - module: blixard.core.blixard_vm_adopt
"""

EXAMPLES = r"""
- name: List the unmanaged domains
  blixard.core.blixard_domain_info:
  register: found
"""

RETURN = r"""
domains:
  description: The matching domains.
  type: list
  returned: success
  elements: dict
  contains:
    name:
      description: Name of the domain in libvirt.
      type: str
    uuid:
      description: UUID of the domain.
      type: str
    vcpus:
      description: Number of virtual CPUs.
      type: int
    memory_mib:
      description: Memory in MiB.
      type: int
    macs:
      description: MAC addresses of the network interfaces.
      type: list
      elements: str
    disk_path:
      description: Path of the root disk.
      type: str
    disk_paths:
      description: Paths of all disks, starting with the root disk.
      type: list
      elements: str
    problem:
      description: Why the domain cannot be adopted. Empty if it can be adopted.
      type: str
    left_over:
      description: Whether Blixard created the domain for a VM that no longer exists in the cluster.
      type: bool
msg:
  description: A short summary.
  type: str
  returned: always
  sample: 2 domains
error:
  description: Details of the error, with the keys of RV(blixard.core.blixard_vm#module:error).
  type: dict
  returned: failure
"""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.blixard.core.plugins.module_utils._argspec import DOMAIN_INFO
from ansible_collections.blixard.core.plugins.module_utils._vm_import import list_domains
from ansible_collections.blixard.core.plugins.module_utils._module import run_and_exit


def main() -> None:
    module = AnsibleModule(supports_check_mode=True, **DOMAIN_INFO)
    run_and_exit(module, list_domains)


if __name__ == "__main__":
    main()
