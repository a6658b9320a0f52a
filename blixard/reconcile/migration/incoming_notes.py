"""Stores which migration owns the files of an incoming VM, which have no description yet.

A note is a file whose lines are the cluster's ID, the operation's ID and each volume's UUID.
"""

from __future__ import annotations

from functools import partial
from typing import NamedTuple

from blixard.aiokit.blocking import in_thread
from blixard.hypervisor.host.files import file_errors, make_directory, write_private
from blixard.hypervisor.host.layout import UUID, Layout


class IncomingNote(NamedTuple):
    """The ID of a migration, with the UUIDs of its VM and volumes."""

    vm: str
    cluster_id: str
    operation: str
    volumes: tuple[str, ...]


async def write(data: Layout, note: IncomingNote) -> None:
    """Durably replace the VM's note."""

    def write_file() -> None:
        if not data.incoming_notes.exists():
            make_directory(data.incoming_notes)
        content = "\n".join((note.cluster_id, note.operation, *note.volumes))
        write_private(data.incoming_notes / note.vm, content.encode())

    with file_errors("preparing for the migration"):
        await in_thread(write_file)


async def read(data: Layout, uuid: str) -> IncomingNote | None:
    """Return a VM's note, if there is one."""
    with file_errors(f"reading {data.incoming_notes / uuid}"):
        return await in_thread(partial(_read_file, data, uuid))


async def read_all(data: Layout, cluster_id: str) -> list[IncomingNote]:
    """Return a cluster's notes. A host without its log runs an empty cluster until it rejoins."""

    def read_files() -> list[IncomingNote]:
        names = sorted(path.name for path in data.incoming_notes.glob("*"))
        return [note for uuid in filter(UUID.fullmatch, names) if (note := _read_file(data, uuid))]

    with file_errors(f"reading {data.incoming_notes}"):
        return [note for note in await in_thread(read_files) if note.cluster_id == cluster_id]


async def remove(data: Layout, uuid: str) -> None:
    """Remove a VM's note."""
    path = data.incoming_notes / uuid
    with file_errors(f"removing {path}"):
        await in_thread(partial(path.unlink, missing_ok=True))


def _read_file(data: Layout, uuid: str) -> IncomingNote | None:
    try:
        cluster_id, operation, *volumes = (data.incoming_notes / uuid).read_text().split("\n")
    except (FileNotFoundError, ValueError):  # A damaged note identifies nothing.
        return None
    return IncomingNote(uuid, cluster_id, operation, tuple(filter(UUID.fullmatch, volumes)))
