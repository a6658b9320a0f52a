"""Reads and writes the capture markers in a data directory or a directory pool. Functions block.

A marker is one line: the age of its disk's data, and the marker's `stop` if it has one.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from blixard.hypervisor.host.files import make_directory, write_private
from blixard.hypervisor.host.layout import Layout, marker_path
from blixard.model.replicated.rollbacks import Marker


def load(layout: Layout, name: str) -> Marker | None:
    """Return a disk's marker; None if it is missing or damaged, so that the age is unknown."""
    paths = (layout.capture_marker(name), layout.former_capture_marker(name))
    return max(filter(None, map(_read, paths)), default=None)


def advance(layout: Layout, name: str, marker: Marker, *, in_former_place: bool = False) -> None:
    """Durably replace a marker. Its age never falls, even if the clock does.

    :param in_former_place: write a marker that version 0.19.0 reads after a downgrade.
    """
    age_ms = max(marker.age_ms, old.age_ms if (old := load(layout, name)) else 0)
    former = layout.former_capture_marker(name)
    if in_former_place:
        if not former.parent.exists():
            make_directory(former.parent)
        write_private(former, b"%d\n" % age_ms)
    else:
        line = f"{age_ms} {marker.stop}".rstrip()
        write_private(layout.capture_marker(name), f"{line}\n".encode())
        former.unlink(missing_ok=True)


def migrate(layout: Layout, name: str) -> None:
    """Move a marker of version 0.19.0 beside its disk. A marker that stays is still read."""
    if marker := _read(layout.former_capture_marker(name)):
        with suppress(OSError):
            advance(layout, name, marker)


def hand_over(disk: Path, target: Path) -> None:
    """Give a disk's marker to the path that the disk is about to be renamed to.

    The marker moves first, so that a crash leaves an unknown age and never a wrong one.
    """
    try:
        marker_path(disk).rename(marker_path(target))
    except FileNotFoundError:
        remove(target)


def remove(disk: Path) -> None:
    """Remove the marker beside a path, which must not describe the next disk at that path."""
    marker_path(disk).unlink(missing_ok=True)


def _read(path: Path) -> Marker | None:
    try:
        age_ms, _, stop = path.read_text().strip().partition(" ")
        return Marker(int(age_ms), stop)
    except (FileNotFoundError, ValueError):
        return None
