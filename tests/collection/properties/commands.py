"""Translates the options of a task into a command, with the help of the CLI's own flag table."""

from __future__ import annotations

import shlex
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from blixard.cli.main import build

_RENAMED = {
    "protect.every": "--copy-every",
    "drill.boot_timeout": "--drill-timeout",
    "boot_timeout": "--timeout",
    "disks": "--volume",
    "node": "--home",
    "new_tenant": "--tenant",
    "new_labels": "--label",
    "public_headers": "--headers-file",
    "paused": "--pause",
}
"""The flags whose names do not follow from the names of their options."""


def command_line(command: str, values: Mapping[str, Any], directory: Path) -> list[str] | None:
    """Return the words of `command` with a flag for each value, or None if a flag is missing.

    An option that `command` mentions, as in ``{name}``, is an argument instead. Files that flags
    read are written to `directory`.
    """
    words, parameters = command.split(), _parameters(command)
    for path, value in values.items():
        file = directory / f"option-{path}"
        if f"{{{path}}}" in words:
            at = words.index(f"{{{path}}}")
            words[at : at + 1] = _texts(value)
        elif f"<{path}>" in words:
            words[words.index(f"<{path}>")] = _write(file, value)
        elif parameter := _find(parameters, path):
            words += _flags(parameter, value, file)
        else:
            return None
    return None if any(word[0] in "{<" for word in words if word) else words


def _parameters(command: str) -> list[Any]:
    found = build()
    for word in command.split():
        if not hasattr(found, "get_command"):
            break
        found = found.get_command(None, word)
    return [parameter for parameter in found.params if parameter.opts[0].startswith("-")]


def _find(parameters: list[Any], path: str) -> Any:
    name = path.rpartition(".")[2]
    stems = (path.replace(".", "_"), name.removesuffix("s"), name.removesuffix("es"), name)
    flags = (_RENAMED.get(path), *(f"--{stem.replace('_', '-')}" for stem in stems))
    by_flag = {flag: parameter for parameter in parameters for flag in parameter.opts}
    by_flag.pop("--labels", None)  # takes all labels in one word, unlike --label
    by_name = {parameter.name: parameter for parameter in parameters}
    return next((by_flag[flag] for flag in flags if flag in by_flag), by_name.get(name))


def _flags(parameter: Any, value: Any, file: Path) -> list[str]:
    flag = parameter.opts[0]
    if isinstance(value, bool):
        return [flag] if value else parameter.secondary_opts[:1]
    if parameter.metavar == "FILE":
        return [flag, _write(file, value)]
    texts = _texts(value)
    if parameter.multiple:
        return [word for text in texts or [""] for word in (flag, text)]
    return [flag, shlex.join(texts) if parameter.metavar == "COMMAND" else ",".join(texts)]


def _texts(value: Any) -> list[str]:
    if isinstance(value, dict):
        spellings = {"volume": "{1}", "read_only": "read-only"}
        return [spellings.get(key, "{0}={1}").format(key, item) for key, item in value.items()]
    return [",".join(_texts(item)) for item in value] if isinstance(value, list) else [str(value)]


def _write(file: Path, value: Any) -> str:
    is_headers = isinstance(value, dict)
    file.write_text("".join(f"{k}: {v}\n" for k, v in value.items()) if is_headers else value)
    return str(file)
