"""Stores which migration owns the files of an incoming VM, which have no description yet.

A note is a file with the operation's ID and the volumes' UUIDs, one per line.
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
    operation: str
    volumes: tuple[str, ...]


async def write(data: Layout, note: IncomingNote) -> None:
    """Durably replace the VM's note."""

    def write_file() -> None:
        if not data.incoming_notes.exists():
            make_directory(data.incoming_notes)
        content = "\n".join((note.operation, *note.volumes))
        write_private(data.incoming_notes / note.vm, content.encode())

    with file_errors("preparing for the migration"):
        await in_thread(write_file)


async def read(data: Layout, uuid: str) -> IncomingNote | None:
    """Return a VM's note, if there is one."""
    with file_errors(f"reading {data.incoming_notes / uuid}"):
        return await in_thread(partial(_read_file, data, uuid))


async def read_all(data: Layout) -> list[IncomingNote]:
    """Return the notes of all VMs."""

    def read_files() -> list[IncomingNote]:
        names = sorted(path.name for path in data.incoming_notes.glob("*"))
        return [note for uuid in filter(UUID.fullmatch, names) if (note := _read_file(data, uuid))]

    with file_errors(f"reading {data.incoming_notes}"):
        return await in_thread(read_files)


async def remove(data: Layout, uuid: str) -> None:
    """Remove a VM's note."""
    path = data.incoming_notes / uuid
    with file_errors(f"removing {path}"):
        await in_thread(partial(path.unlink, missing_ok=True))


def _read_file(data: Layout, uuid: str) -> IncomingNote | None:
    try:
        operation, *volumes = (data.incoming_notes / uuid).read_text(errors="replace").split("\n")
    except FileNotFoundError:
        return None
    return IncomingNote(uuid, operation, tuple(filter(UUID.fullmatch, volumes)))
