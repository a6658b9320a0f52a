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
  - Lists the changes and denied calls of all nodes in chronological order. Requires the auditor or
    admin role.
options:
  since:
    description: Only records that are at most this old, such as V(90m), V(12h) or V(7d).
    type: str
  until:
    description: Only records that are at least this old, in the same format as O(since).
    type: str
  vm:
    description: Only records of this VM, given by its current or a former name.
    type: str
  who:
    description: Only calls by this principal, such as V(ci), V(token:ci) or V(unix:root).
    type: str
  tenant:
    description: Only records of this tenant's resources.
    type: str
  method:
    description: Only calls of this API method, such as V(DeleteVm).
    type: str
  result:
    description: >-
      Only calls with this result, which is V(ok), V(refused), or an error code such as
      V(permission_denied).
    type: str
  limit:
    description: Maximum number of records to return. If more records match, the newest are returned.
    type: int
    default: 1000
  verify:
    description: >-
      Also verify the hash chains of the node that receives the request, and fail if a chain is
      broken.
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
- name: List the denied calls of the last week
  blixard.core.blixard_audit_info:
    since: 7d
    result: refused
    verify: true
  register: found
"""

RETURN = r"""
events:
  description: The matching records, oldest first.
  type: list
  returned: success
  elements: dict
  contains:
    at_ms:
      description: Time of the call, as Unix time in milliseconds.
      type: int
    principal:
      description: The authenticated identity of the caller.
      type: str
    caller:
      description: The name that the caller gave itself.
      type: str
    address:
      description: The caller's IP address; empty on a Unix socket.
      type: str
    method:
      description: The API method.
      type: str
    resource:
      description: The resource that the call applied to.
      type: str
    tenant:
      description: The tenant of the resource.
      type: str
    changes:
      description: The changed settings, each with C(field), C(old) and C(new). Secrets are hidden.
      type: list
      elements: dict
    actions:
      description: What happened to a VM, a volume or an image, such as V(DeleteVm), whichever method was called.
      type: list
      elements: str
    fields:
      description: The fields that were changed.
      type: list
      elements: str
    code:
      description: V(ok), or the error code of a rejected call.
      type: str
    count:
      description: Number of identical denied calls that the record represents.
      type: int
    node:
      description: The node that received the call.
      type: str
matched:
  description: Total number of matching records, regardless of O(limit).
  type: int
  returned: success
unread_nodes:
  description: Nodes that did not respond. The calls that these nodes denied are missing from the result.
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
      description: Sequence number of the last valid record.
      type: int
    hash:
      description: Hash of the last valid record. Store it outside the cluster to detect tampering.
      type: str
    problem:
      description: The first invalid record. Empty if the chain is intact.
      type: str
msg:
  description: A short summary.
  type: str
  returned: always
  sample: 12 records
error:
  description: Details of the error, with the keys of RV(blixard.core.blixard_vm#module:error).
  type: dict
  returned: failure
"""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.blixard.core.plugins.module_utils._argspec import AUDIT_INFO
from ansible_collections.blixard.core.plugins.module_utils._audit import info
from ansible_collections.blixard.core.plugins.module_utils._module import run_and_exit


def main() -> None:
    module = AnsibleModule(supports_check_mode=True, **AUDIT_INFO)
    run_and_exit(module, info)


if __name__ == "__main__":
    main()
