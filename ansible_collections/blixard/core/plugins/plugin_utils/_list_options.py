# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

"""Reads a string that was given for a list, as ad hoc calls, `-e`, INI inventories and surveys give it.

Ansible splits a module's string at every comma, which turns one firewall rule into several wider rules. It does not
convert a role's string at all. Error messages here never quote the value, because it can contain a secret.
"""

from __future__ import annotations

import json
import re
import shlex
from collections.abc import Mapping
from typing import Any

import yaml
from ansible.module_utils.common.validation import check_type_dict
from ansible_collections.blixard.core.plugins.module_utils import _parse
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError

_KINDS = {"argv": "command", "command": "command", "packages": "word", "ssh_keys": "text"}
"""The list options whose strings are not simply comma-separated."""
_BRACKETED_IPV6 = re.compile(r"\[[0-9a-fA-F]*:[0-9a-fA-F]*:[0-9a-fA-F:.]*(%[^\]]+)?\]")
_SHELL_OPERATOR = re.compile(r"[|&;<>`]|\$[({\w]")
_QUOTED = re.compile(r"'[^']*'|\"[^\"]*\"")


def with_lists(spec: Mapping, args: Mapping, within: str = "") -> dict:
    """Return the arguments with a list for each list option, also in suboptions. `spec` is the `argument_spec`.

    :raises ApiError: if a string is ambiguous.
    """
    names = {alias: name for name, option in spec.items() for alias in (name, *option.get("aliases", ()))}
    return {
        given: _convert(names[given], spec[names[given]], value, within + given) if given in names else value
        for given, value in args.items()
    }


def _convert(name: str, option: Mapping, value: Any, field: str) -> Any:
    suboptions = option.get("options", {})
    if option.get("type") != "list":
        if suboptions and isinstance(value, str):
            try:
                value = check_type_dict(value)
            except TypeError:
                return value  # Ansible's validation reports the error.
        return with_lists(suboptions, value, field + ".") if suboptions and isinstance(value, Mapping) else value
    kind = _KINDS.get(name, option.get("elements", "str"))
    try:
        if isinstance(value, str) and value.strip():
            # Names have a stricter parser, which keeps the commas in the value of a label selector.
            value = parse_list(value, "text" if kind == "str" and name in _parse.NAME_OPTIONS else kind)
        if kind != "dict" or not isinstance(value, (list, tuple)):
            return value
        items = [item for entry in value for item in (parse_list(entry, kind) if _is_text(entry) else [entry])]
    except ValueError as error:
        example = [{key: "..." for key in list(suboptions)[:2] or ["KEY"]}] if kind == "dict" else ["...", "..."]
        message = f"{error}. Write a list, in an ad hoc call as JSON: {name}='{json.dumps(example)}'"
        raise ApiError("invalid_argument", message, field=field) from None
    return [
        with_lists(suboptions, item, f"{field}[{at}].") if isinstance(item, Mapping) else item
        for at, item in enumerate(items)
    ]


def _is_text(value: Any) -> bool:
    return isinstance(value, str) and bool(value.strip())


def parse_list(text: str, kind: str = "str") -> list:
    """Return the list that a string stands for. A list in JSON or YAML brackets is accepted for every kind.

    :param kind: `dict` for KEY=VALUE pairs, `command` for a command line, `word` for items without spaces, `text` for
        a single item. Items of other kinds are separated by commas or line breaks.
    :raises ValueError: if the string is ambiguous.
    """
    stripped = text.strip()
    if stripped.startswith("[") and not _BRACKETED_IPV6.match(stripped):
        return _bracketed(stripped, kind)
    if kind == "dict":
        if stripped.startswith("{"):
            return _bracketed(f"[{stripped}]", kind)
        return [item for line in stripped.splitlines() if line.strip() for item in _dictionaries(line)]
    if kind == "command":
        return _command(text)
    if kind == "text":
        return [text]
    separator = r"\s*,\s*|\s+" if kind == "word" else r"\s*[,\n]\s*"
    return re.split(separator, stripped)


def _bracketed(text: str, kind: str) -> list:
    try:
        items = json.loads(text)
    except ValueError:
        try:
            # BaseLoader keeps 007 and 02:30 as they are written.
            items = yaml.safe_load(text) if kind == "dict" else yaml.load(text, Loader=yaml.BaseLoader)
        except yaml.YAMLError:
            items = None
    if not isinstance(items, list):
        raise ValueError("the string begins with a bracket, but is not valid JSON or YAML")
    return items


def _dictionaries(line: str) -> list[dict]:
    """Parse `a=1,b=2` as one item, and `a=1 b=2,a=3` as two, because each part begins with the same key."""
    parts = [_pairs(part) for part in line.split(",")]
    if len({next(iter(part)) for part in parts}) == 1:
        return parts
    merged = {key: value for part in parts for key, value in part.items()}
    if len(merged) != len(parts) or any(len(part) > 1 for part in parts):
        raise ValueError("the string does not show where one item ends and the next begins")
    return [merged]


def _pairs(part: str) -> dict:
    words = [word.partition("=") for word in _words(part)]
    if not words or not all(key and equals for key, equals, _value in words):
        raise ValueError("the string must consist of KEY=VALUE pairs, whose values contain no commas")
    pairs = {key: value for key, _equals, value in words}
    if len(pairs) < len(words):
        raise ValueError("the string does not show where one item ends and the next begins")
    return pairs


def _command(text: str) -> list[str]:
    """Parse `ls -l` or `ls,-l`. A program with a backslash is a Windows path, which can contain spaces."""
    program = text.strip().partition(",")[0].strip()
    if len(program.split()) == 1 or "\\" in program.split(" ")[0]:
        return text.strip().split(",")
    if _SHELL_OPERATOR.search(_QUOTED.sub("", text)):
        raise ValueError("the string needs a shell, but the command runs without one: begin the list with sh and -c")
    return _words(text)


def _words(text: str) -> list[str]:
    try:
        return shlex.split(text)
    except ValueError:
        raise ValueError("the string has an unmatched quote, or a comma inside quotes") from None
