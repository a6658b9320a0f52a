#!/usr/bin/python

# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
module: blixard_vm_adopt
short_description: Adopt a libvirt domain as a virtual machine of a Blixard cluster
version_added: "0.9.0"
description:
  - Creates a VM from a copy of a libvirt domain that was defined outside Blixard, unless a VM with
    that name exists. The domain must be shut off and is not modified.
  - The domain must be on the node that receives the request. Requires the admin role.
options:
  domain:
    description: Name of the domain in libvirt.
    type: str
    required: true
  name:
    description: >-
      Name of the new VM. It must differ from the domain's name, because both are on the same host.
    type: str
  state:
    description: The only state. M(blixard.core.blixard_unused_data) deletes a leftover domain.
    type: str
    choices: [adopted]
    default: adopted
  pool:
    description: Storage pool for the disks of the new VM.
    type: str
    version_added: "0.17.0"
  live:
    description:
      - Reads the VM from another host, and copies its disks in the background. O(domain) is then
        the name of an import that the role C(blixard.core.live_import) has prepared on the node.
      - Check mode connects to that host, and makes all checks.
    type: bool
    default: false
    version_added: "0.17.0"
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
  - blixard.core.copied_vm
author:
  - Blixard contributors (!UNKNOWN)
seealso:
  - module: blixard.core.blixard_domain_info
  - module: blixard.core.blixard_vm_import
"""

EXAMPLES = r"""
- name: List the unmanaged domains
  blixard.core.blixard_domain_info:
  register: found

- name: Adopt the domains that have no problem
  blixard.core.blixard_vm_adopt:
    domain: "{{ item }}"
    name: "adopted-{{ item }}"
  loop: "{{ found.domains | rejectattr('problem') | map(attribute='name') }}"
"""

RETURN = r"""
vm:
  description: >-
    The VM, with the keys of RV(blixard.core.blixard_vm#module:vm). Null if the VM does not exist.
  type: dict
  returned: success
msg:
  description: A short summary.
  type: str
  returned: always
  sample: vm legacy created
error:
  description: Details of the error, with the keys of RV(blixard.core.blixard_vm#module:error).
  type: dict
  returned: failure
"""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.blixard.core.plugins.module_utils._argspec import VM_ADOPT
from ansible_collections.blixard.core.plugins.module_utils._vm_import import adopt
from ansible_collections.blixard.core.plugins.module_utils._module import run_and_exit


def main() -> None:
    module = AnsibleModule(supports_check_mode=True, **VM_ADOPT)
    run_and_exit(module, adopt, module.check_mode)


if __name__ == "__main__":
    main()
