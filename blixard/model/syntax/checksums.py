"""Parses checksums as vendors publish them: bare, prefixed, or as lines of a SHA256SUMS file."""

from __future__ import annotations

import re
from urllib.parse import unquote

from blixard.model.base import Value
from blixard.model.errors import invalid

TEXT_BYTES_MAX = 1 << 20
"""Maximum size of a checksum list."""

_ALGORITHM_BY_LENGTH = {
    32: "md5",
    40: "sha1",
    56: "sha224",
    64: "sha256",
    96: "sha384",
    128: "sha512",
}
_ALGORITHM = r"(?P<kind>md5|sha-?1|sha(?:2?-)?(?:224|256|384|512))"
_HEX = r"(?P<hex>[0-9a-f]{32,128})"
_LINE_PATTERNS = (
    rf"(?:{_ALGORITHM}(?:sum)?[\s:=]+)?\\?{_HEX}(?:\s+\*?(?P<name>\S.*))?",  # GNU, or a bare digest
    rf"{_ALGORITHM} ?\((?P<name>.*)\) ?= ?{_HEX}",  # BSD, Fedora, openssl
)
_NAMES_SHOWN = 3


class Checksums(Value, frozen=True):
    """The expected hashes of a file in lower-case hexadecimal; '' if not specified."""

    sha256: str = ""
    sha512: str = ""

    def __bool__(self) -> bool:
        return bool(self.sha256 or self.sha512)

    def __str__(self) -> str:
        return f"sha256 {self.sha256}" if self.sha256 else f"sha512 {self.sha512}"


def is_url(text: str) -> bool:
    """Return whether a checksum argument is the URL of a checksum list."""
    return re.match(r"(?i)(sha\d+:)?https?://", text) is not None


def list_url(text: str) -> str:
    """Return the URL of a checksum list, removing a prefix such as ``sha256:``.

    Ansible's get_url module writes checksum URLs with that prefix.
    """
    return re.sub(r"(?i)^sha\d+:", "", text)


def name_in(url: str) -> str:
    """Return the file name in a URL, as a checksum list would spell it."""
    return unquote(re.split("[?#]", url)[0]).rpartition("/")[2]


def decoded(data: bytes) -> str:
    """Decode a checksum list saved as UTF-8 or UTF-16."""
    is_utf16 = data.startswith((b"\xff\xfe", b"\xfe\xff"))
    return data.decode("utf-16" if is_utf16 else "utf-8-sig", "replace")


def parse(text: str, file_name: str = "", field: str = "checksum") -> Checksums:
    """Return the only checksum in `text`, or the checksum listed for `file_name`.

    Lines without a checksum, such as comments and signatures, are ignored.

    :raises BlixardError: INVALID_ARGUMENT.
    """
    if not text:
        return Checksums()
    entries = [
        parsed for line in text.lstrip("\ufeff").splitlines() if (parsed := _parse_line(line))
    ]
    if not entries:
        raise invalid(
            field,
            f"{text.strip()[:40]!r} contains no checksum: expected 64 hexadecimal digits "
            "(SHA-256) or 128 (SHA-512), either bare, after sha256: or sha512:, or in lines of a "
            "SHA256SUMS file",
        )
    names = sorted({name for name, _, _ in entries})
    if len(names) > 1:
        entries = [entry for entry in entries if entry[0] == file_name]
    if not entries:
        listed = ", ".join(repr(name[:80]) for name in names[:_NAMES_SHOWN])
        problem = (
            f"none of them is named {file_name!r}"
            if file_name
            else "the file to verify has no name"
        )
        raise invalid(
            field,
            f"the list has checksums of {len(names)} files "
            f"({listed}{', ...' if len(names) > _NAMES_SHOWN else ''}), and {problem}: give only "
            "the line for this file",
        )
    for _, named_algorithm, digits in entries:
        if _ALGORITHM_BY_LENGTH.get(len(digits)) is None or named_algorithm not in {
            "",
            _ALGORITHM_BY_LENGTH[len(digits)],
        }:
            raise invalid(
                field,
                f"{len(digits)} hexadecimal digits are not a valid "
                f"{named_algorithm or 'checksum'}: "
                "SHA-256 has 64, SHA-512 has 128",
            )
    for kind in ("sha256", "sha512"):
        found_digits = {
            digits for _, _, digits in entries if _ALGORITHM_BY_LENGTH[len(digits)] == kind
        }
        if len(found_digits) > 1:
            raise invalid(
                field,
                f"there are {len(found_digits)} different checksums for the file: give only one",
            )
        if found_digits:
            return Checksums(**{kind: found_digits.pop()})
    weak = _ALGORITHM_BY_LENGTH[len(entries[0][2])].upper()
    raise invalid(field, f"{weak} checksums are not accepted: give the SHA-256 or the SHA-512")


def _parse_line(line: str) -> tuple[str, str, str] | None:
    """Parse a line into (file name without directories, named algorithm, hex digits)."""
    for pattern in _LINE_PATTERNS if len(line) >= min(_ALGORITHM_BY_LENGTH) else ():
        if match := re.fullmatch(pattern, line.strip(), re.IGNORECASE | re.ASCII):
            kind = re.sub(r"2?-", "", (match["kind"] or "").lower())
            return (match["name"] or "").rpartition("/")[2], kind, match["hex"].lower()
    return None
