#!/usr/bin/python

# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
module: blixard_token
short_description: Manage an API token of a Blixard cluster
version_added: "0.9.0"
description:
  - Creates, replaces or revokes a token. An expired token counts as absent.
  - The secret is available only once, when the token is created. To keep it out of logs, that task must have
    either C(no_log) set or O(dest).
options:
  name:
    description: Name of the token's user or purpose. Only one valid token can have this name.
    type: str
  session:
    description:
      - With O(state=absent), the ID of a browser session to end, as listed by C(blixard token sessions).
      - Either this option or O(name) is required.
    type: str
    version_added: "0.12.0"
  state:
    description: V(absent) revokes the token immediately. It does not remove O(dest).
    type: str
    choices: [present, absent]
    default: present
  role:
    description: The role that the token grants. Required for O(state=present).
    type: str
    choices: [admin, operator, viewer, auditor, metrics]
  tenants:
    description:
      - Tenants that the token can access. An empty list means all tenants of the caller, and causes a
        warning, because a filter without a match also produces it. By default, a new token
        gets the caller's tenants and an existing token keeps its tenants.
      - With O(state=absent), the task fails unless the token is restricted to at least one of these tenants.
    type: list
    elements: str
  delegated:
    description: Whether the token's role also covers the tokens and audit records of O(tenants).
    type: bool
  ttl:
    description:
      - Lifetime of a new token, in seconds or with a unit, such as V(12h) or V(30d). With V(0), the
        token does not expire.
      - The default is the lifetime of the token that the task replaces, and otherwise V(0).
      - This option is not compared with an existing token.
    type: str
  regenerate:
    description:
      - When to replace an existing token. A token cannot be modified, so it is revoked and a token
        with a new secret is created.
      - V(if_different) replaces the token if O(role), O(tenants) or O(delegated) differ, or if
        O(dest) does not contain its secret. V(never) fails in these cases. V(always) replaces the
        token on every run.
    type: str
    choices: [never, if_different, always]
    default: never
  dest:
    description:
      - Write the secret to this file, with mode 0600, instead of returning it. The file is on the
        host that calls the API (see O(transport)).
    type: path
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
  - module: blixard.core.blixard_policy
  - module: blixard.core.blixard_quota
"""

EXAMPLES = r"""
- name: Create a token for a pipeline
  blixard.core.blixard_token:
    name: ci
    role: operator
    tenants: [acme]
    ttl: 90d
  register: ci
  no_log: true

- name: Keep a token for Prometheus in a file
  blixard.core.blixard_token:
    name: prometheus
    role: metrics
    dest: prometheus.token
    regenerate: if_different

- name: Revoke a token
  blixard.core.blixard_token:
    name: ci
    state: absent
"""

RETURN = r"""
secret:
  description: >-
    The secret that callers pass as O(token). Null if this task did not create the token, or if
    O(dest) is set.
  type: str
  returned: success
token:
  description: The token without its secret. Null if it is absent.
  type: dict
  returned: success
  sample:
    id: 3fa9c1d2e4b5
    name: ci
    role: operator
    tenants: [acme]
    delegated: false
    created_at_ms: 1790000000000
    expires_at_ms: 1797776000000
    revoked: false
msg:
  description: A short summary.
  type: str
  returned: always
  sample: token ci created
error:
  description: Details of the error, with the keys of RV(blixard.core.blixard_vm#module:error).
  type: dict
  returned: failure
"""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.blixard.core.plugins.module_utils._argspec import TOKEN
from ansible_collections.blixard.core.plugins.module_utils._module import run_and_exit
from ansible_collections.blixard.core.plugins.module_utils._token import ensure


def main() -> None:
    module = AnsibleModule(supports_check_mode=True, **TOKEN)
    run_and_exit(module, ensure, module.check_mode, module.no_log)


if __name__ == "__main__":
    main()
