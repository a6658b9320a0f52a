# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Parses checksums in the formats that vendors publish, as blixard.model.syntax.checksums does in the daemon."""

from __future__ import annotations

import os
import re
from urllib.parse import unquote

from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError

TEXT_BYTES_MAX = 1 << 20

_ALGORITHM_BY_LENGTH = {32: "md5", 40: "sha1", 56: "sha224", 64: "sha256", 96: "sha384", 128: "sha512"}
_KIND = r"(?P<kind>md5|sha-?1|sha(?:2?-)?(?:224|256|384|512))"
_HEX = r"(?P<hex>[0-9a-f]{32,128})"
_LINE_PATTERNS = (
    r"(?:" + _KIND + r"(?:sum)?[\s:=]+)?\\?" + _HEX + r"(?:\s+\*?(?P<name>\S.*))?",
    _KIND + r" ?\((?P<name>.*)\) ?= ?" + _HEX,
)


def is_url(text):
    """Return whether the checksum is given as the URL of a checksum list."""
    return re.match(r"(?i)(sha\d+:)?https?://", text or "") is not None


def resolve_checksum(params):
    """Return the options with `sha256` as a hex digest, and `checksum` as a SHA-512 hex digest or a URL.

    :raises ApiError: if the checksum cannot be read or parsed.
    """
    option = "checksum" if params["checksum"] else "sha256"
    text = params[option]
    if not text:
        return params
    if is_url(text):
        if not params["url"] and params["state"] == "present":
            raise _invalid(
                option, "the URL of a checksum list requires the option url; otherwise pass the content of the list"
            )
        return dict(params, sha256=None, checksum=text)
    if "\0" not in text and os.path.isfile(text):
        text = _read(text, option)
    path = params["controller_path"] or params["path"] or params["node_path"]
    name = path or unquote(re.split("[?#]", params["url"] or "")[0])
    digits = parse(text, name.rpartition("/")[2], option)
    if len(digits) == 64:
        return dict(params, sha256=digits, checksum=None)
    return dict(params, sha256=None, checksum=digits)


def parse(text, file_name, field):
    """Return the SHA-256 or SHA-512 digest in `text`: the only entry, or the entry for `file_name`."""
    entries = [entry for entry in map(_parse_line, text.lstrip("\ufeff").splitlines()) if entry]
    if not entries:
        raise _invalid(
            field,
            "{0!r} is not a file and contains no checksum: expected 64 hexadecimal digits (SHA-256) or 128 (SHA-512), "
            "either bare, after sha256: or sha512:, or in lines of a SHA256SUMS file".format(text.strip()[:40]),
        )
    names = {entry[0] for entry in entries}
    if len(names) > 1:
        entries = [entry for entry in entries if entry[0] == file_name]
    if not entries:
        message = (
            "the list has checksums of {0} files, and none of them is named {1!r}: give only the line for this file"
        )
        raise _invalid(field, message.format(len(names), file_name))
    for dummy, algorithm, digits in entries:
        if len(digits) not in _ALGORITHM_BY_LENGTH or algorithm not in ("", _ALGORITHM_BY_LENGTH[len(digits)]):
            message = "{0} hexadecimal digits are not a valid {1}: SHA-256 has 64, SHA-512 has 128"
            raise _invalid(field, message.format(len(digits), algorithm or "checksum"))
    for length in (64, 128):
        found = {entry[2] for entry in entries if len(entry[2]) == length}
        if len(found) > 1:
            raise _invalid(field, "there are {0} different checksums for the file: give only one".format(len(found)))
        if found:
            return found.pop()
    weak = _ALGORITHM_BY_LENGTH[len(entries[0][2])].upper()
    raise _invalid(field, "{0} checksums are not accepted: give the SHA-256 or the SHA-512".format(weak))


def _parse_line(line):
    for pattern in _LINE_PATTERNS:
        found = re.fullmatch(pattern, line.strip(), re.IGNORECASE | re.ASCII)
        if found:
            kind = re.sub(r"2?-", "", (found.group("kind") or "").lower())
            return (found.group("name") or "").rpartition("/")[2], kind, found.group("hex").lower()
    return None


def _read(path, field):
    try:
        with open(path, "rb") as source:
            data = source.read(TEXT_BYTES_MAX + 1)
    except OSError as error:
        raise _invalid(field, "cannot read {0}: {1}".format(path, error.strerror)) from error
    if len(data) > TEXT_BYTES_MAX:
        raise _invalid(field, "{0} is too large to be a checksum list".format(path))
    return data.decode("utf-16" if data.startswith((b"\xff\xfe", b"\xfe\xff")) else "utf-8", "replace")


def _invalid(field, message):
    return ApiError("invalid_argument", message, field=field)
