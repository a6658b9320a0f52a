"""The disks that a recovered VM had on this host, out of everybody's way. Every function blocks.

Nothing is copied: each is renamed within its own directory, which may be a file system of its own.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

from blixard.vm.files import fsync_path, make_directory, remove_directory, translate_os_error
from blixard.vm.layout import Layout

_BLOCK = 512  # the unit of st_blocks, whatever the file system's is


class Kept(NamedTuple):
    """The files of the disks, and what they take with all that lies beside them."""

    paths: tuple[str, ...]
    size_bytes: int


def set_aside(layout: Layout, key: str, uuid: str, volumes: Mapping[str, str]) -> Kept:
    """Durably, and again after a crash. Where no disk is left, nothing is kept.

    :param volumes: the name of each, by its UUID.
    """
    own, beside = layout.old_disk(key)
    with _errors("setting old disks aside"):
        _rename(layout.vm(uuid).directory, own)
        for volume, name in volumes.items():
            if layout.volume(volume).exists():
                make_directory(beside)
                _rename(layout.volume(volume), beside / f"{name}.qcow2")
        files = [*sorted(own.glob("*")), *sorted(beside.glob("*"))]
        paths = tuple(str(path) for path in files if path.suffix == ".qcow2")
        if not paths:
            remove(layout, key)
            return Kept((), 0)
        return Kept(paths, sum(path.lstat().st_blocks for path in files) * _BLOCK)


def remove(layout: Layout, key: str) -> None:
    """Durably; ok where nothing is there."""
    with _errors("removing old disks"):
        for directory in layout.old_disk(key):
            remove_directory(directory)


def _rename(source: Path, place: Path) -> None:
    """Never over what is there: `rename` refuses that for a directory with files alone."""
    if source.exists():
        if place.exists():
            raise FileExistsError(0, "something is in the way:", str(place))
        source.rename(place)
    for directory in {source.parent, place.parent}:
        if directory.exists():
            fsync_path(directory)


@contextmanager
def _errors(doing: str) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise translate_os_error(error, doing) from error
