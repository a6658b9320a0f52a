# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Builds user-data from SSH keys, a password and packages, plus the user's own user-data.

Sources: https://docs.cloud-init.io/en/latest/explanation/format.html and
https://docs.cloud-init.io/en/latest/reference/merging.html

This module does no I/O. scripts/write-generated copies it into the Ansible collection, which must
not use third-party libraries, so the YAML is written by hand. The same input must give the same
bytes in every version, because a VM whose user-data differs counts as changed.
"""

from __future__ import annotations

import base64
import hashlib
import re
from collections.abc import Iterable, Sequence

HEADER = "#cloud-config"
ARCHIVE = "#cloud-config-archive"
PATCH = "#cloud-config-jsonp"
PART_NAME = "blixard-options"
"""The file name of the generated MIME part, which follows the user's own part."""

_OTHER_HEADERS = (
    "#!",
    "#include",
    "#part-handler",
    "#cloud-boothook",
    "#upstart-job",
    "## template:",
)
_MIME_SEARCH_LENGTH = 4096
_MERGE_RULE = "dict(no_replace,recurse_list)+list(append)"
"""Merge rule: lists are concatenated, and the user's scalar values win."""
_PACKAGE = re.compile(r"[A-Za-z0-9@][A-Za-z0-9+._:=~@/*^-]*")


class FirstBootError(ValueError):
    """The input cannot be turned into valid user-data."""


def kind_of(text: str) -> str:
    """Return the text's format header, such as ``#cloud-config``, or '' if there is none."""
    start = text.lstrip()[:64].lower()
    return next(
        (
            header
            for header in (ARCHIVE, PATCH, HEADER, *_OTHER_HEADERS)
            if start.startswith(header)
        ),
        "",
    )


def is_mime(text: str) -> bool:
    """Return whether cloud-init treats the text as a MIME multipart message."""
    return "mime-version:" in text[:_MIME_SEARCH_LENGTH].lower()


def package_names(texts: Iterable[str]) -> list[str]:
    """Split `texts` at commas and spaces, and return the package names.

    :raises FirstBootError: for an invalid package name.
    """
    names = [name for text in texts for name in re.split(r"[\s,]+", text) if name]
    for name in names:
        if not _PACKAGE.fullmatch(name):
            raise FirstBootError(
                f"{name[:60]!r} is not a valid package name: write a list like nginx,curl"
            )
    return names


def user_name(name: str) -> str:
    """Return `name` if it is empty, or a valid account name on common distributions.

    :raises FirstBootError: otherwise.
    """
    if name and not re.fullmatch(r"[a-z_][a-z0-9_.-]{0,31}", name):
        raise FirstBootError(
            f"{name[:60]!r} is not a valid user name: use at most 32 lower-case letters, digits, "
            "dots, hyphens and underscores, and begin with a letter"
        )
    return name


def user_data(
    own: str, keys: Sequence[str], password_hash: str, packages: Sequence[str], user: str = ""
) -> str:
    """Return user-data that sets the default user's name, keys and password, and adds packages.

    `own` is the user-data that the user wrote. If `own` is not empty, the result has two MIME
    parts, which cloud-init merges: the unchanged `own` text, and then the generated settings.

    :raises FirstBootError: if `own` is not in a cloud-init format.
    """
    lines = [HEADER, *_yaml_list("ssh_authorized_keys", keys)]
    if user:
        lines.append(f"user: {{name: {_yaml_string(user)}}}")
    if user == "root":
        lines.append("disable_root: false")  # Otherwise cloud-init blocks root's SSH keys.
    if password_hash:
        lines += [f"password: {_yaml_string(password_hash)}", "chpasswd: {expire: false}"]
    config = "\n".join([*lines, *_yaml_list("packages", packages)]) + "\n"
    if not own.strip():
        return config
    if not is_mime(own) and not kind_of(own):
        raise FirstBootError(
            "keys, a password and packages require cloud-init, which would ignore this "
            "user-data. For Ignition or Talos, put them into the user-data yourself. For "
            f"cloud-init, begin the user-data with {HEADER} or #!"
        )
    boundary = "blixard-" + hashlib.sha256(own.encode()).hexdigest()[:16]
    parts = (
        own if is_mime(own) else _mime_part(own, "text/plain", "user-data"),
        f"Merge-Type: {_MERGE_RULE}\n" + _mime_part(config, "text/cloud-config", PART_NAME),
    )
    head = f'MIME-Version: 1.0\nContent-Type: multipart/mixed; boundary="{boundary}"\n'
    return head + "".join(f"\n--{boundary}\n{part}" for part in parts) + f"\n--{boundary}--\n"


def _mime_part(text: str, kind: str, name: str) -> str:
    return (
        f'Content-Type: {kind}; charset="utf-8"\nContent-Transfer-Encoding: base64\n'
        f'Content-Disposition: attachment; filename="{name}"\n\n'
    ) + base64.encodebytes(text.encode()).decode()


def _yaml_list(key: str, items: Sequence[str]) -> list[str]:
    lines = [f"  - {_yaml_string(item)}" for item in dict.fromkeys(items)]
    return [f"{key}:", *lines] if lines else []


def _yaml_string(text: str) -> str:
    """Return the text as a double-quoted YAML scalar in ASCII."""
    escaped = re.sub(r'["\\]', r"\\\g<0>", text)
    return '"' + re.sub(r"[^ -~]", lambda match: f"\\U{ord(match[0]):08x}", escaped) + '"'
