# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
name: as_list
short_description: Read a list variable that may have been given as a string
version_added: "0.19.0"
description:
  - Extra variables, INI inventories and surveys give strings, which Ansible accepts for a role's list but does not convert.
  - A string holds items that are separated by commas or line breaks, or a list in JSON or YAML brackets.
  - This filter is internal to the roles of this collection.
author:
  - Blixard contributors (!UNKNOWN)
positional: kind
options:
  _input:
    description: A list, a string, or a single item.
    type: raw
    required: true
  kind:
    description: The kind of the items. V(dict) reads C(KEY=VALUE) pairs, and V(command) reads a command line.
    type: str
    choices: [str, int, dict, command]
    default: str
"""

EXAMPLES = r"""
- name: Show two servers
  ansible.builtin.debug:
    msg: "{{ 'ntp1.lan, ntp2.lan' | blixard.core.as_list }}"
"""

RETURN = r"""
_value:
  description: The items.
  type: list
"""

from collections.abc import Mapping
from typing import Any

from ansible.errors import AnsibleFilterError
from ansible_collections.blixard.core.plugins.plugin_utils._list_options import parse_list


def as_list(value: Any, kind: str = "str") -> list:
    if isinstance(value, (list, tuple)):
        return list(value)
    if isinstance(value, Mapping):
        return [value]
    text = "" if value is None else str(value)  # Before ansible-core 2.19, a vaulted string is not a str.
    if not text.strip():
        return []
    try:
        items = parse_list(text, kind)
        if kind == "command":
            return items
        if items and all(item == "" for item in items):
            raise ValueError("the string has only empty items")
        return [int(item) if kind == "int" else item for item in items if item != ""]
    except ValueError as error:
        raise AnsibleFilterError(f"A list variable is invalid: {error}. Write a list, with -e as JSON.") from None


class FilterModule:
    def filters(self) -> dict:
        return {"as_list": as_list}
