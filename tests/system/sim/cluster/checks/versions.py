"""Numbers the contents of disks, and tracks which contents each disk may have.

Each write of a guest creates a *version*, and stamps its number onto the disk. The lab's byte model
gives the exact content of each version. A disk's *key* is the UUID of its volume, or of its VM.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable
from dataclasses import replace
from pathlib import Path
from random import Random

from blixard.hypervisor.fake import content
from tests.support.clusters.operated import IMAGE_CONTENT
from tests.system.lab.sequences.model import Disk, Fill

USED_BYTES = 3 << 16
"""The guests write to three of the blocks in which backups and replicas track changes."""
_ZEROS = bytes(USED_BYTES)
_STAMP_BYTES = 3
BLANK, IMAGE = 0, int.from_bytes(IMAGE_CONTENT[:_STAMP_BYTES])
"""The versions of a new volume and of a new root disk."""


class Versions:
    """The contents that guests have written, and the history of each disk."""

    def __init__(self, now: Callable[[], float]) -> None:
        self._now = now
        image = Fill(0, len(IMAGE_CONTENT), IMAGE_CONTENT[0])
        self._contents = {BLANK: Disk(0, ""), IMAGE: Disk(0, "", (image,))}
        self._history: dict[str, list[tuple[float, frozenset[int]]]] = defaultdict(list)

    def write(self, path: Path, version: int, random: Random) -> int:
        """Write to a disk that has `version`, and return the new version."""
        new, disk = len(self._contents), self._contents[version]
        stamp = new.to_bytes(_STAMP_BYTES)
        fill = Fill(random.randrange(512, USED_BYTES - 512), 512, random.randrange(256))
        content.write(path, fill.offset, bytes([fill.value]) * fill.length)
        content.write(path, 0, stamp)
        stamp_fills = (Fill(offset, 1, value) for offset, value in enumerate(stamp))
        self._contents[new] = replace(disk, fills=(*disk.fills, fill, *stamp_fills))
        return new

    def identify(self, data: bytes) -> int | None:
        """Return the version of a disk's used bytes, or None if no guest has written them."""
        disk = self._contents.get(version := stamp_of(data))
        return version if disk and disk.content(_ZEROS) == data else None

    def allowed(self, key: str) -> frozenset[int]:
        """Return the versions that a disk may have now."""
        return history[-1][1] if (history := self._history[key]) else frozenset()

    def allow(self, key: str, versions: Iterable[int]) -> None:
        """Replace the versions that a disk may have."""
        self._history[key].append((self._now(), frozenset(versions)))

    def allow_previous(self, key: str) -> None:
        """Also allow the versions from before the latest request, which may be forgotten."""
        self.allow(key, self.with_previous(key))

    def with_previous(self, key: str) -> set[int]:
        """Return the allowed versions, and those from before the latest request."""
        return {version for _, earlier in self._history[key][-2:] for version in earlier}

    def since(self, key: str, time: float) -> set[int]:
        """Return the versions that a disk may have had at or after a time."""
        found: set[int] = set()
        for began_at, versions in reversed(self._history[key]):
            found |= versions
            if began_at < time:
                break
        return found


def stamp_of(data: bytes) -> int:
    """Return the version that the first bytes of a disk claim."""
    return int.from_bytes(data[:_STAMP_BYTES])
