#!/usr/bin/python

# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
module: blixard_token_info
short_description: List the API tokens of a Blixard cluster
version_added: "0.11.0"
description:
  - Returns the tokens that the caller may see. The cluster does not store their secrets.
options:
  name:
    description: Only tokens with this name.
    type: str
  include_inactive:
    description: Also return tokens that are revoked or have expired.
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
"""

EXAMPLES = r"""
- name: List the tokens that are valid now
  blixard.core.blixard_token_info:
  register: found
"""

RETURN = r"""
tokens:
  description:
    - The tokens, each with the keys of RV(blixard.core.blixard_token#module:token).
    - The additional key C(active) is false for a token that is revoked or has expired.
  type: list
  returned: success
  elements: dict
msg:
  description: A short summary.
  type: str
  returned: always
  sample: 2 tokens
error:
  description: Details of the error, with the keys of RV(blixard.core.blixard_vm#module:error).
  type: dict
  returned: failure
"""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.blixard.core.plugins.module_utils._argspec import TOKEN_INFO
from ansible_collections.blixard.core.plugins.module_utils._module import run_and_exit
from ansible_collections.blixard.core.plugins.module_utils._token import info


def main() -> None:
    module = AnsibleModule(supports_check_mode=True, **TOKEN_INFO)
    run_and_exit(module, info)


if __name__ == "__main__":
    main()
