"""Validates requests that run programs or copy files through the QEMU guest agent."""

from __future__ import annotations

import re
from collections.abc import Mapping

from blixard.hypervisor.contract.agent import ARGUMENTS_BYTES_MAX, STDIN_BYTES_MAX
from blixard.model import requests as r
from blixard.model.errors import invalid
from blixard.model.syntax import validate as v
from blixard.model.syntax.rule import Rule, optional

EXEC_SECONDS_MAX = 24 * 3600
PATH_BYTES_MAX = 4096
MODE_MAX = 0o7777

_VARIABLE_NAME = re.compile(r"[A-Za-z_][A-Za-z0-9_]{0,255}")


def _check_command(value: tuple[str, ...], field: str) -> None:
    if not value or not value[0]:
        raise invalid(field, "missing: the program to run, and its arguments")
    if value[0].startswith("-"):
        raise invalid(field, f"{v.shown(value[0])} is an option, not a program")


def _check_environment(value: Mapping[str, str], field: str) -> None:
    for name in value:
        if not _VARIABLE_NAME.fullmatch(name):
            remedy = "use letters, digits and underscores, and do not start with a digit"
            raise invalid(field, f"{v.shown(name)} is not a valid variable name: {remedy}")


def _check_stdin(value: bytes, field: str) -> None:
    if len(value) > STDIN_BYTES_MAX:
        problem = f"too large ({len(value)} bytes): the maximum is {STDIN_BYTES_MAX}"
        raise invalid(
            field, f"{problem}; copy the data into a file in the guest and read that file instead"
        )


def _check_mode(value: int, field: str) -> None:
    if not 0 <= value <= MODE_MAX:
        raise invalid(field, f"{value:o} is out of range: 0 to {MODE_MAX:o}, in octal")


def _check_file_path(value: str, field: str) -> None:
    v.text(field, value, PATH_BYTES_MAX)
    if not value.startswith("/") or value.endswith(("/", "/.", "/..")):
        raise invalid(field, f"{v.shown(value)} is not the absolute path of a file")


def _check_directory_path(value: str, field: str) -> None:
    v.text(field, value, PATH_BYTES_MAX)
    if not value.startswith("/"):
        raise invalid(field, f"{v.shown(value)} is not the absolute path of a directory")


COMMAND = Rule(_check_command, {"minItems": 1}, required=True)
ENVIRONMENT = Rule(
    _check_environment, {"propertyNames": {"pattern": f"^{_VARIABLE_NAME.pattern}$"}}
)
STDIN = Rule(_check_stdin, {"maxLength": -(-STDIN_BYTES_MAX // 3) * 4})  # in base64
MODE = Rule(_check_mode, {"minimum": 0, "maximum": MODE_MAX})
FILE = Rule(
    _check_file_path,
    {"not": {"pattern": r"/\.{0,2}$"}, **v.absolute(PATH_BYTES_MAX)},
    required=True,
)
PATH_RULES = {
    "path": optional(FILE),
    "directory": optional(Rule(_check_directory_path, v.absolute(PATH_BYTES_MAX))),
}


def check_file_or_directory(request: r.CopyToVmRequest | r.CopyFromVmRequest) -> None:
    """Require either a file or a directory.

    :raises BlixardError: INVALID_ARGUMENT.
    """
    if not request.directory:
        _check_file_path(request.path, "path")
    elif request.path:
        raise invalid("directory", "cannot be combined with path")
    elif isinstance(request, r.CopyToVmRequest) and request.mode:
        raise invalid(
            "mode",
            "applies only to a single file: files in a directory keep their modes from the archive",
        )


def check_arguments_size(request: r.ExecInVmRequest) -> None:
    """Limit the size of arguments plus environment.

    :raises BlixardError: INVALID_ARGUMENT.
    """
    size = sum(_encoded_size("command", argument) for argument in request.command)
    for name, value in request.environment.items():
        size += len(name) + _encoded_size(f"environment.{name}", value)
    if size > ARGUMENTS_BYTES_MAX:
        problem = (
            f"too large together with the environment ({size} bytes): the maximum is "
            f"{ARGUMENTS_BYTES_MAX}"
        )
        raise invalid(
            "command",
            f"{problem}; copy the data into a file in the guest and pass that file's path instead",
        )


def _encoded_size(field: str, text: str) -> int:
    """Return an argument's size in bytes. Errors never quote the text, which may be a secret."""
    if "\0" in text:
        raise invalid(field, "must be text without NUL characters")
    try:
        return len(text.encode()) + 1
    except UnicodeEncodeError:
        raise invalid(field, "must be text that can be encoded as UTF-8") from None
