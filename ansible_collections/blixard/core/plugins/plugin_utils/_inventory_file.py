# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

"""Renders templates and resolves relative paths in the options of an inventory file."""

from __future__ import annotations

import difflib
import os
from collections.abc import Callable, Collection, Mapping
from typing import Any

from ansible.errors import AnsibleError, AnsibleParserError
from ansible_collections.blixard.core.plugins.plugin_utils._api_options import expand_path

_PER_HOST = ("compose", "groups", "keyed_groups")
"""Options whose expressions are evaluated later, with the variables of each host."""
_EXPRESSION_LISTS = ("filters", "hostnames")
"""Like `_PER_HOST`, but each option is a list of expressions."""


def reject_unknown(options: Collection[str], known: Collection[str], source: str) -> None:
    """Reject unknown options, because a misspelt filter would select every VM.

    :raises AnsibleParserError: for the first unknown option.
    """
    for name in options:
        if name not in known:
            similar = difflib.get_close_matches(str(name), known, n=1)
            advice = f"Did you mean {similar[0]}?" if similar else "See ansible-doc -t inventory blixard.core.blixard"
            raise AnsibleParserError(f"blixard: unknown option {name} in {source}. {advice}")


def render_templates(options: Mapping[str, Any], template: Callable[[Any], Any]) -> dict[str, Any]:
    """Return the options with templates rendered. Options that render as empty are dropped, except the token."""
    result = {}
    for name, value in options.items():
        if name in _EXPRESSION_LISTS:
            value = _expressions(name, value)
        elif str(name).removeprefix("node_") not in _PER_HOST:
            try:
                value = template(value)
            except AnsibleError as error:
                raise AnsibleParserError(f"blixard: {name}: {error}") from None
        if value not in ("", None):
            result[name] = value
        elif name == "token":
            result[name] = ""  # `api_params` refuses that, unless the environment has a token
    return result


def _expressions(name: str, value: Any) -> list[str]:
    """Return a list of expressions. A single string is wrapped here, because Ansible would split it at commas."""
    items = value if isinstance(value, list) else [] if value in ("", None) else [value]
    if not all(isinstance(item, str) for item in items):
        raise AnsibleParserError(f"blixard: {name} must be a list of Jinja2 expressions, each written as a string")
    return items


def resolve_path(source: str, path: str) -> str:
    """Resolve a path relative to the inventory file `source`, unless it exists only in the working directory."""
    path = expand_path(path)
    resolved = os.path.join(os.path.dirname(source), path)
    return os.path.abspath(path if os.path.exists(path) and not os.path.exists(resolved) else resolved)
