#!/usr/bin/python

# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
module: blixard_audit_info
short_description: Read and verify the audit log of a Blixard cluster
version_added: "0.9.0"
description:
  - Lists changes and denied calls of all nodes by time. This takes the role auditor or admin.
options:
  since:
    description: Nothing older than this, such as V(90m), V(12h) or V(7d).
    type: str
  until:
    description: Nothing newer than this, written as O(since).
    type: str
  vm:
    description: Only records of one VM, by a name that it has or had.
    type: str
  who:
    description: Only calls by one caller, such as V(ci), V(token:ci) or V(unix:root).
    type: str
  tenant:
    description: Only records of one tenant's things.
    type: str
  method:
    description: Only one method, such as V(DeleteVm).
    type: str
  result:
    description: V(ok), V(refused), or a code such as V(permission_denied).
    type: str
  limit:
    description: The most records to return. Of more, the newest are returned.
    type: int
    default: 1000
  verify:
    description: Also check the hash chains of the node that is called, and fail if one is broken.
    type: bool
    default: false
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
  - module: blixard.core.blixard_token
  - module: blixard.core.blixard_policy
"""

EXAMPLES = r"""
- name: Find out who was refused in the last week
  blixard.core.blixard_audit_info:
    since: 7d
    result: refused
    verify: true
  register: found
"""

RETURN = r"""
events:
  description: The matching records, the oldest first.
  type: list
  returned: success
  elements: dict
  contains:
    at_ms:
      description: When, in Unix milliseconds.
      type: int
    principal:
      description: Who called, as the node knows it.
      type: str
    caller:
      description: What the caller calls itself.
      type: str
    address:
      description: The caller's IP address; empty on a Unix socket.
      type: str
    method:
      description: What was called.
      type: str
    resource:
      description: What it was called on.
      type: str
    tenant:
      description: Whose that is.
      type: str
    fields:
      description: What was changed.
      type: list
      elements: str
    code:
      description: V(ok), or why it was refused.
      type: str
    count:
      description: How many equal denied calls the record stands for.
      type: int
    node:
      description: The node that took the call.
      type: str
matched:
  description: How many records match, also beyond O(limit).
  type: int
  returned: success
unread_nodes:
  description: Nodes that did not answer. The calls that they denied are missing.
  type: list
  elements: str
  returned: success
chains:
  description: The hash chains.
  type: list
  returned: with O(verify)
  elements: dict
  contains:
    name:
      description: Name of the chain.
      type: str
    sequence:
      description: Number of its last good record.
      type: int
    hash:
      description: Hash of that record. It is worth keeping elsewhere.
      type: str
    problem:
      description: The first broken record. Empty if there is none.
      type: str
msg:
  description: A short summary.
  type: str
  returned: always
  sample: 12 records
error:
  description: The error, with the keys of RV(blixard.core.blixard_vm#module:error).
  type: dict
  returned: failure
"""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.blixard.core.plugins.module_utils._argspec import AUDIT_INFO
from ansible_collections.blixard.core.plugins.module_utils._audit import info
from ansible_collections.blixard.core.plugins.module_utils._module import finish


def main() -> None:
    module = AnsibleModule(supports_check_mode=True, **AUDIT_INFO)
    finish(module, info)


if __name__ == "__main__":
    main()
