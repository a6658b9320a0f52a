"""Reads the manifest of an OVF package (the .mf file) and verifies its checksums."""

from __future__ import annotations

import hashlib
import re
from collections.abc import Iterable

from blixard.foreign_vms.machine import base_name, description_error, sanitize
from blixard.foreign_vms.text import decode_text
from blixard.model.errors import invalid

COMMON_ALGORITHMS = ("sha1", "sha256", "sha512")
"""The algorithms that OVF tools use.

If a file comes before the manifest in an archive, the required algorithm is not known yet. Such a
file is therefore hashed with all of these algorithms.
"""

BYTES_MAX = 4 << 20

_LINES_MAX = 10_000
_ALGORITHM_BY_LENGTH = {40: "sha1", 64: "sha256", 128: "sha512"}
# The line format of OVF and OpenSSL; OpenSSL 3 writes SHA2-256 for SHA256.
_TAGGED_LINE = re.compile(
    r"(?P<kind>MD5|SHA-?1|SHA(?:2?-)?(?:224|256|384|512))\s*\((?P<name>.+)\)\s*=\s*"
    r"(?P<hex>[0-9a-f]{1,128})",
    re.IGNORECASE | re.ASCII,
)
_SHA256SUM_LINE = re.compile(r"(?P<hex>[0-9a-f]{40,128})[ \t]+\*?(?P<name>\S.*)", re.IGNORECASE)


class Digests:
    """The hashes of one file, computed while it is read."""

    def __init__(self, algorithms: Iterable[str]) -> None:
        self._hashes = {name: hashlib.new(name, usedforsecurity=False) for name in algorithms}

    def __bool__(self) -> bool:
        return bool(self._hashes)

    def update(self, data: bytes) -> None:
        """Hash the file's next bytes."""
        for digest in self._hashes.values():
            digest.update(data)

    def get(self, algorithm: str) -> str:
        """Return the hash in hexadecimal; '' if it was not computed."""
        return self._hashes[algorithm].hexdigest() if algorithm in self._hashes else ""


class Manifest:
    """Checksums by file name. Files are matched by base name, so directories are ignored."""

    def __init__(self) -> None:
        self._sums: dict[str, set[tuple[str, str]]] = {}
        self._lines = 0
        self.present = False

    def add(self, data: bytes) -> None:
        """Read a manifest file.

        :raises BlixardError: INVALID_ARGUMENT if the manifest is malformed.
        """
        if len(data) > BYTES_MAX:
            raise description_error(f"its .mf file has more than {BYTES_MAX} bytes")
        self.present = True
        for line_number, raw_line in enumerate(decode_text(data).splitlines(), 1):
            line = raw_line.strip()
            if not line or line.startswith("#"):
                continue
            self._lines += 1
            if self._lines > _LINES_MAX:
                raise description_error(f"its .mf file has more than {_LINES_MAX} lines")
            if match := _TAGGED_LINE.fullmatch(line):
                algorithm = re.sub(r"2?-", "", match["kind"].lower())
            elif (match := _SHA256SUM_LINE.fullmatch(line)) and len(
                match["hex"]
            ) in _ALGORITHM_BY_LENGTH:
                algorithm = _ALGORITHM_BY_LENGTH[len(match["hex"])]
            else:
                raise description_error(
                    f"line {line_number} of its .mf file is not in the format SHA256(FILE)= SUM"
                )
            name = base_name(match["name"].strip())
            self._sums.setdefault(name, set()).add((algorithm, match["hex"].lower()))

    @property
    def names(self) -> tuple[str, ...]:
        """The files that have a checksum."""
        return tuple(self._sums)

    def description_names(self, name: str) -> tuple[str, ...]:
        """Return the names under which to look up the checksums of the OVF file `name`.

        Users often rename the OVF file. So if the manifest lists exactly one .ovf file, that entry
        is used regardless of `name`.
        """
        listed = [known for known in self._sums if known.lower().endswith(".ovf")]
        return tuple(listed) if len(listed) == 1 else (name,)

    def algorithms(self, names: Iterable[str]) -> set[str]:
        """Return the checksum algorithms listed for a file, given the file's possible names."""
        return {algorithm for algorithm, _ in self._checksums_for(names)}

    def verify(self, names: Iterable[str], digests: Digests, file: str) -> None:
        """Compare a file's hashes with all its checksums.

        :param file: what to call the file in the error.
        :raises BlixardError: INVALID_ARGUMENT if a checksum does not match.
        """
        for algorithm, expected in self._checksums_for(names):
            actual = digests.get(algorithm)
            if not actual:
                raise invalid(
                    "",
                    f"{sanitize(file)}: its {algorithm.upper()} cannot be verified: put the .mf "
                    "file directly after the .ovf file in the archive",
                )
            if actual != expected:
                raise invalid(
                    "",
                    f"{sanitize(file)} is damaged: its {algorithm.upper()} does not match the .mf "
                    "file. Get the file again; if you edited it, remove its line from the .mf file",
                )

    def _checksums_for(self, names: Iterable[str]) -> list[tuple[str, str]]:
        return sorted({entry for name in names for entry in self._sums.get(name, ())})
