#!/usr/bin/python

# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
module: blixard_vm_adopt
short_description: Make a virtual machine of a libvirt domain in a Blixard cluster
version_added: "0.9.0"
description:
  - Makes a VM of a copy of a domain that somebody else defined, unless a VM has the name. The domain must be off,
    and stays as it is.
  - The domain is looked for on the node that is called. This takes the role admin.
options:
  domain:
    description: Name of the domain in libvirt.
    type: str
    required: true
  name:
    description: Name of the new VM. It must differ from the domain's, because both are on one host.
    type: str
  state:
    description:
      - V(discarded) removes, with its disk, what Blixard left on this node of a VM that the cluster no longer has.
        Other domains are never removed.
    type: str
    choices: [adopted, discarded]
    default: adopted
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
- name: Find the domains that are not ours
  blixard.core.blixard_domain_info:
  register: found

- name: Adopt those that can be
  blixard.core.blixard_vm_adopt:
    domain: "{{ item }}"
    name: "adopted-{{ item }}"
  loop: "{{ found.domains | rejectattr('problem') | map(attribute='name') }}"
"""

RETURN = r"""
vm:
  description: The VM, with the keys of RV(blixard.core.blixard_vm#module:vm). Null while there is none.
  type: dict
  returned: success
msg:
  description: A short summary.
  type: str
  returned: always
  sample: vm legacy created
error:
  description: The error, with the keys of RV(blixard.core.blixard_vm#module:error).
  type: dict
  returned: failure
"""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.blixard.core.plugins.module_utils._argspec import VM_ADOPT
from ansible_collections.blixard.core.plugins.module_utils._arrivals import adopt
from ansible_collections.blixard.core.plugins.module_utils._module import finish


def main() -> None:
    module = AnsibleModule(supports_check_mode=True, **VM_ADOPT)
    finish(module, adopt, module.check_mode)


if __name__ == "__main__":
    main()
