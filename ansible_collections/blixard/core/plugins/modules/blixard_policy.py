#!/usr/bin/python

# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
module: blixard_policy
short_description: Manage an access policy of a Blixard cluster
version_added: "0.9.0"
description:
  - Stores or removes Cedar policies under a name. They apply as soon as the task returns.
  - See C(docs/operations/access-control.md) in the repository for how to write policies.
options:
  name:
    description: Name of the policy.
    type: str
    required: true
  state:
    description: Whether the policy should exist.
    type: str
    choices: [present, absent]
    default: present
  text:
    description: One or more Cedar policies. Required for O(state=present).
    type: str
attributes:
  check_mode:
    support: full
    details: The cluster validates the text.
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
  - module: blixard.core.blixard_quota
"""

EXAMPLES = r"""
- name: Forbid running programs in a tenant's guests
  blixard.core.blixard_policy:
    name: no-exec
    text: |
      forbid (principal, action == Action::"VmService/ExecInVm", resource)
      when { resource.tenant == "acme" };

- name: Remove the policy
  blixard.core.blixard_policy:
    name: no-exec
    state: absent
"""

RETURN = r"""
policy:
  description: The policy after the task. Null if it is absent.
  type: dict
  returned: success
  contains:
    name:
      description: Name of the policy.
      type: str
    text:
      description: Cedar source of the policy.
      type: str
    built_in:
      description: Always V(false).
      type: bool
    changed_at_ms:
      description: Unix time of the last change, in milliseconds.
      type: int
msg:
  description: A short summary.
  type: str
  returned: always
  sample: policy no-exec created
error:
  description: Details of the error, with the keys of RV(blixard.core.blixard_vm#module:error).
  type: dict
  returned: failure
"""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.blixard.core.plugins.module_utils._argspec import POLICY
from ansible_collections.blixard.core.plugins.module_utils._module import run_and_exit
from ansible_collections.blixard.core.plugins.module_utils._policy import ensure


def main() -> None:
    module = AnsibleModule(supports_check_mode=True, **POLICY)
    run_and_exit(module, ensure, module.check_mode)


if __name__ == "__main__":
    main()
