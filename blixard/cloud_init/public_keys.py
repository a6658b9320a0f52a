"""Public SSH keys as people have them, as lines for authorized_keys. Pure.

Sources: sshd(8), "AUTHORIZED_KEYS FILE FORMAT"; RFC 4716 for what PuTTY saves; RFC 4253, 6.6.

The collection has this file word for word (scripts/write-generated copies it).
"""

from __future__ import annotations

import base64
import re

from blixard.model.saved_text import with_line_feeds

_FIELDS = {
    "ssh-ed25519": 2,
    "ssh-rsa": 3,
    "ssh-dss": 5,
    "ecdsa-sha2-nistp256": 3,
    "ecdsa-sha2-nistp384": 3,
    "ecdsa-sha2-nistp521": 3,
    "sk-ssh-ed25519@openssh.com": 3,
    "sk-ecdsa-sha2-nistp256@openssh.com": 4,
}
"""The kinds of keys, with the number of fields that a whole one has."""
_KIND = "|".join(map(re.escape, _FIELDS))
_LINE = re.compile(
    rf'(?:(?P<options>(?:[\w,=-]|"(?:\\.|[^"\\])*")+)\s+)??'
    rf"(?P<kind>{_KIND})\s+(?P<key>\S+)(?:\s+(?P<comment>.*))?"
)
_OPTION = re.compile(
    r"(no-|agent-|port-|x11-|cert-authority|command=|environment=|expiry-time=|from=|permit"
    r"|principals=|pty|restrict|tunnel=|user-rc|verify-required)",
    re.IGNORECASE,
)
# Stopping at the next marker keeps the search linear in a text with many beginnings and no end.
_BLOCK = re.compile(
    r"---- BEGIN SSH2 PUBLIC KEY ----\n((?:(?!---- (?:BEGIN|END) SSH2).)*)"
    r"---- END SSH2 PUBLIC KEY ----",
    re.DOTALL,
)
_PRIVATE = re.compile(r"PRIVATE KEY ?----|PuTTY-User-Key-File")


class PublicKeyError(ValueError):
    """A text that has no public key, or a broken one; nothing of it is quoted."""


def is_key(given: str) -> bool:
    """Whether this is meant as a key, even a wrong one, and not as the name of a file."""
    return bool(re.search(rf"(?:{_KIND})\s|\n|AAAA[\w+/]{{20}}", given) or _PRIVATE.search(given))


def read(text: str) -> list[str]:
    """The keys of a text: one, an authorized_keys file, or what PuTTY saves.

    :raises PublicKeyError: naming the line.
    """
    if _PRIVATE.search(text):
        raise PublicKeyError(
            "this is a private key, which stays with you: give the public one, the file with .pub"
        )
    keys = []
    trimmed = "\n".join(line.rstrip() for line in with_line_feeds(text).split("\n"))
    for number, line in enumerate(_BLOCK.sub(_as_line, trimmed).split("\n"), 1):
        written = line.strip().lstrip("\ufeff")  # files that were joined have a mark each
        if written and not written.startswith("#"):
            keys.append(_key(written, number))
    if not keys:
        raise PublicKeyError("there is no key in it")
    return keys


def _key(line: str, number: int) -> str:
    found = _LINE.fullmatch(line)
    if found is None or (found["options"] and not _OPTION.match(found["options"])):
        raise PublicKeyError(
            f"line {number} is no public key: one is a single line like 'ssh-ed25519 AAAA... name'"
        )
    fields = _fields(found["key"])
    if fields[:1] != [found["kind"].encode()] or len(fields) != _FIELDS[found["kind"]]:
        raise PublicKeyError(
            f"line {number}: the key is cut or damaged: copy it again, as one line"
        )
    comment = "".join(one if one.isprintable() else " " for one in found["comment"] or "")
    return " ".join(filter(None, (found["options"], found["kind"], found["key"], comment)))


def _fields(key: str) -> list[bytes]:
    """The fields of a key, each of which has its length before it; none where that is wrong."""
    try:
        rest = base64.b64decode(key, validate=True)
    except ValueError:
        return []
    fields: list[bytes] = []
    while rest:
        end = 4 + int.from_bytes(rest[:4], "big")
        if end > len(rest) or len(fields) == max(_FIELDS.values()):
            return []
        fields.append(rest[4:end])
        rest = rest[end:]
    return fields


def _as_line(block: re.Match[str]) -> str:
    """A key of RFC 4716 in OpenSSH's form, on as many lines, so that the others keep theirs."""
    lines = [line.strip() for line in block[1].replace("\\\n", "").split("\n")]
    key = "".join(line for line in lines if ":" not in line)
    comments = [
        line[8:].strip().strip('"') for line in lines if line.lower().startswith("comment:")
    ]
    kind = b"".join(_fields(key)[:1]).decode("ascii", "replace")
    words = [kind if kind in _FIELDS else "ssh-rsa", key, *comments]  # then it is called damaged
    return " ".join(words) + "\n" * block[0].count("\n")
