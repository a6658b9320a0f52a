# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

from __future__ import annotations

DOCUMENTATION = r"""
name: answer
short_description: Read a text answer of an AWX survey exactly as it was entered
version_added: "0.11.0"
description:
  - AWX passes each text answer to a job as an extra variable with the YAML tag C(!unsafe). ansible-core 2.19 and later
    ignore the quotes around such a value and guess its type. V(24.10) becomes V(24.1), V(007) becomes V(7), V(no)
    becomes V(false), and an empty answer becomes V(null).
  - This lookup returns the original text, which it reads from the extra variables of the command line. The text is
    never evaluated as a template.
  - A variable that was set in any other way is returned unchanged, so the playbook also works outside AWX.
  - The lookup fails if the value may have been converted and its source cannot be read a second time, as with a pipe.
options:
  _terms:
    description: Names of variables.
    type: list
    elements: str
    required: true
author:
  - Blixard contributors (!UNKNOWN)
"""

EXAMPLES = r"""
- name: Show the version that was entered in the survey
  ansible.builtin.debug:
    msg: "{{ lookup('blixard.core.answer', 'image_version') or 'no answer' }}"
"""

RETURN = r"""
_raw:
  description: The value of each variable. A variable that is undefined or null gives an empty string.
  type: list
  elements: raw
"""

import json
import os
from typing import Any

import yaml
from ansible import context
from ansible.errors import AnsibleError, AnsibleLookupError
from ansible.plugins.lookup import LookupBase


class LookupModule(LookupBase):
    """Extra variables have the highest precedence, so a playbook cannot correct them with `set_fact`."""

    def run(self, terms: list[str], variables: dict[str, Any] | None = None, **kwargs: Any) -> list[Any]:
        self.set_options(var_options=variables, direct=dict(kwargs, _terms=terms))
        return [self._answer(str(name), variables or {}) for name in terms]

    def _answer(self, name: str, variables: dict[str, Any]) -> Any:
        if name not in variables:
            return ""
        value = self._templar.template(variables[name])
        # The loader has had this method since ansible-core 2.19, the first version that converts answers.
        if not isinstance(value, str) and hasattr(self._loader, "get_text_file_contents"):
            node = self._last_definition(name)
            if isinstance(node, yaml.ScalarNode) and node.tag == "!unsafe":
                return node.value
        return "" if value is None else value

    def _last_definition(self, name: str) -> yaml.Node | None:
        """Return the YAML node of the effective extra variable, or None if it is not defined in YAML."""
        for argument in reversed(context.CLIARGS.get("extra_vars", ())):
            if not argument.startswith(("@", "{")):
                continue  # NAME=VALUE always gives a string
            text = self._read(argument[1:], name) if argument.startswith("@") else argument
            try:
                if name in json.loads(text):
                    return None
            except ValueError:
                if node := _find(yaml.compose(str(text), yaml.SafeLoader), name):
                    return node
        return None

    def _read(self, path: str, name: str) -> str:
        problem = "it is not a regular file"
        if os.path.isfile(path):
            try:
                return self._loader.get_text_file_contents(path)
            except AnsibleError as error:
                problem = str(error)
        raise AnsibleLookupError(
            f"ansible-core may have changed the value of {name}, and the original cannot be read from {path}: "
            f"{problem}. Pass the extra variables in a regular file"
        )


def _find(node: yaml.Node | None, name: str) -> yaml.Node | None:
    """Return the value of a key in a mapping, including keys merged with ``<<``."""
    if not isinstance(node, yaml.MappingNode):
        return None
    yaml.constructor.SafeConstructor().flatten_mapping(node)
    return next((value for key, value in reversed(node.value) if key.value == name), None)
