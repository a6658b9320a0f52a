# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Converts public SSH keys in common formats to authorized_keys lines. No I/O.

Sources: sshd(8), "AUTHORIZED_KEYS FILE FORMAT"; RFC 4716 for PuTTY's format; RFC 4253, 6.6.

scripts/write-generated copies this file into the Ansible collection.
"""

from __future__ import annotations

import base64
import re

from ansible_collections.blixard.core.plugins.module_utils._text_files import with_line_feeds

_FIELD_COUNTS = {
    "ssh-ed25519": 2,
    "ssh-rsa": 3,
    "ssh-dss": 5,
    "ecdsa-sha2-nistp256": 3,
    "ecdsa-sha2-nistp384": 3,
    "ecdsa-sha2-nistp521": 3,
    "sk-ssh-ed25519@openssh.com": 3,
    "sk-ecdsa-sha2-nistp256@openssh.com": 4,
}
"""The key types, each with the number of fields in a complete key."""
_KIND = "|".join(map(re.escape, _FIELD_COUNTS))
_LINE = re.compile(
    rf'(?:(?P<options>(?:[\w,=-]|"(?:\\.|[^"\\])*")+)\s+)??'
    rf"(?P<kind>{_KIND})\s+(?P<key>\S+)(?:\s+(?P<comment>.*))?"
)
_OPTION = re.compile(
    r"(no-|agent-|port-|x11-|cert-authority|command=|environment=|expiry-time=|from=|permit"
    r"|principals=|pty|restrict|tunnel=|user-rc|verify-required)",
    re.IGNORECASE,
)
# The pattern stops at the next BEGIN or END marker. This keeps the search time linear even if a
# text has many BEGIN markers and no END marker.
_RFC4716_BLOCK = re.compile(
    r"---- BEGIN SSH2 PUBLIC KEY ----\n((?:(?!---- (?:BEGIN|END) SSH2).)*)"
    r"---- END SSH2 PUBLIC KEY ----",
    re.DOTALL,
)
_PRIVATE_KEY = re.compile(r"PRIVATE KEY ?----|PuTTY-User-Key-File")


class PublicKeyError(ValueError):
    """The text has no public key, or a malformed key. The message never quotes the text."""


def is_key(given: str) -> bool:
    """Return whether the argument looks like a key rather than a file name.

    The key does not have to be valid.
    """
    return bool(
        re.search(rf"(?:{_KIND})\s|\n|AAAA[\w+/]{{20}}", given) or _PRIVATE_KEY.search(given)
    )


def read(text: str) -> list[str]:
    """Return the keys in a text: a single key, an authorized_keys file, or a PuTTY export.

    :raises PublicKeyError: if the text has no key, or has a malformed line. The message names that
        line.
    """
    if _PRIVATE_KEY.search(text):
        raise PublicKeyError(
            "this is a private key, which must not be shared: give the public key, in the .pub file"
        )
    keys = []
    trimmed = "\n".join(line.rstrip() for line in with_line_feeds(text).split("\n"))
    for number, line in enumerate(_RFC4716_BLOCK.sub(_to_openssh_line, trimmed).split("\n"), 1):
        stripped = line.strip().lstrip("\ufeff")  # concatenated files may each have a BOM
        if stripped and not stripped.startswith("#"):
            keys.append(_parse_key(stripped, number))
    if not keys:
        raise PublicKeyError("no public key found")
    return keys


def _parse_key(line: str, number: int) -> str:
    match = _LINE.fullmatch(line)
    if match is None or (match["options"] and not _OPTION.match(match["options"])):
        raise PublicKeyError(
            f"line {number} is not a public key: expected a single line like 'ssh-ed25519 AAAA... "
            "name'"
        )
    fields = _decode_fields(match["key"])
    if fields[:1] != [match["kind"].encode()] or len(fields) != _FIELD_COUNTS[match["kind"]]:
        raise PublicKeyError(
            f"line {number}: the key is truncated or damaged: copy it again, as one line"
        )
    comment = "".join(char if char.isprintable() else " " for char in match["comment"] or "")
    return " ".join(filter(None, (match["options"], match["kind"], match["key"], comment)))


def _decode_fields(key: str) -> list[bytes]:
    """Return the length-prefixed fields of a base64 key; an empty list if it is malformed."""
    try:
        rest = base64.b64decode(key, validate=True)
    except ValueError:
        return []
    fields: list[bytes] = []
    while rest:
        end = 4 + int.from_bytes(rest[:4], "big")
        if end > len(rest) or len(fields) == max(_FIELD_COUNTS.values()):
            return []
        fields.append(rest[4:end])
        rest = rest[end:]
    return fields


def _to_openssh_line(block: re.Match[str]) -> str:
    """Convert an RFC 4716 key to one line in OpenSSH's format.

    Blank lines are appended, so that the rest of the text keeps its line numbers.
    """
    lines = [line.strip() for line in block[1].replace("\\\n", "").split("\n")]
    key = "".join(line for line in lines if ":" not in line)
    comments = [
        line[8:].strip().strip('"') for line in lines if line.lower().startswith("comment:")
    ]
    kind = b"".join(_decode_fields(key)[:1]).decode("ascii", "replace")
    # An unknown key type is replaced by ssh-rsa, so that `_parse_key` reports the key as damaged.
    words = [kind if kind in _FIELD_COUNTS else "ssh-rsa", key, *comments]
    return " ".join(words) + "\n" * block[0].count("\n")
