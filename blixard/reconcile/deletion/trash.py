"""Moves data to the trash and back, and purges it. The callers decide whether that is allowed.

An entry is written before its data moves, so a crash leaves no unlisted data in the trash.
"""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial
from itertools import count
from pathlib import Path

from msgspec.structs import replace

from blixard.aiokit.blocking import in_thread
from blixard.fileio.sync import sync_directory
from blixard.hypervisor.disks import disk_files
from blixard.hypervisor.host import capture_markers
from blixard.hypervisor.host.files import file_errors, remove_directory, write_private
from blixard.hypervisor.host.layout import is_file
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated import descriptions
from blixard.model.trash import RefusalReason, TrashKind, TrashState
from blixard.reconcile.deletion import entries
from blixard.reconcile.deletion.entries import Entry
from blixard.reconcile.deletion.evidence import Findings, find_disks
from blixard.reconcile.deletion.guest_data import GuestData, Part, record_summary
from blixard.reconcile.deletion.ports import GatePorts
from blixard.state.vm import retention

_ID_DIGITS = 10


class Trash:
    """The entries of one node, by ID. A refused entry exists only in memory."""

    def __init__(self, ports: GatePorts) -> None:
        self._ports = ports
        self.entries: dict[str, Entry] = {}
        self.has_entries = asyncio.Event()

    async def open(self) -> None:
        """Read the stored entries."""
        with file_errors("reading the trash"):
            stored = await in_thread(partial(entries.load_all, self._ports.data.trash))
        for entry in stored.values():
            self.note(entry)

    def note(self, entry: Entry) -> None:
        """List an entry without storing it."""
        self.entries[entry.id] = entry
        self.has_entries.set()

    def entry_in_place(self, data: GuestData) -> Entry | None:
        """Return the refused or restored entry of data."""
        for entry in self.entries.values():
            is_same = (entry.data.kind, entry.data.key) == (data.kind, data.key)
            if is_same and entry.state is not TrashState.TRASHED:
                return entry
        return None

    async def new_entry(self, data: GuestData, findings: Findings) -> Entry:
        """Measure data that is in place, and return an entry that is not listed yet."""
        ports, size_bytes, images = self._ports, 0, set()
        for part in findings.parts:
            if is_file(part.path):
                run, path = partial(ports.examine, part.pool), Path(part.path)
                size_bytes += await run(f"space {path}", partial(disk_files.used_bytes, path))
                images |= await run(f"images {path}", partial(disk_files.base_images, path))
            else:
                size_bytes += await ports.storage().backend.storage(part.path).used_bytes(part.path)
        name, tenant = self._name_and_tenant(data, findings)
        data = replace(data, parts=findings.parts, name=data.name or name)
        return Entry(
            id=self._id_for(data),
            data=data,
            tenant=tenant,
            since_ms=ports.now_ms(),
            size_bytes=size_bytes,
            records=record_summary(ports.state(), ports.node, data),
            images=tuple(sorted(images)),
            descriptions=tuple(
                (ref, descriptions.encode(found)) for ref, found in findings.descriptions.items()
            ),
        )

    async def add(self, entry: Entry) -> Entry:
        """Move the data of a new entry to the trash. A VM's guest must be off."""
        if entry.data.kind is TrashKind.VM:
            await self.remove_domain(entry.data.key)
        earlier = self.entries.get(entry.id)
        trashed = await self._store(entry, TrashState.TRASHED)
        try:
            await self._move(entry.data.parts, entry.trashed_parts)
        except BlixardError:
            # Otherwise each retry of the caller would add another entry.
            with suppress(BlixardError):
                await self._move(entry.trashed_parts, entry.data.parts)
                if earlier and earlier.state is TrashState.RESTORED:
                    await self._store(earlier, earlier.state)
                else:
                    await self.forget(trashed)
            raise
        if entry.data.kind is TrashKind.VM:  # Only the hypervisor's copy of the TPM state is left.
            directory = self._ports.data.vm(entry.data.key).directory
            if any(part.path == str(directory) for part in entry.data.parts):
                await self._ports.storage().backend.undefine(entry.data.key, str(directory))
        return trashed

    async def restore(self, entry: Entry) -> Entry:
        """Move data back with its descriptions. Safe to repeat."""
        entry = await self._store(entry, TrashState.RESTORED)
        await self._move(entry.trashed_parts, entry.data.parts)
        # Last, because a description without data is removed.
        for ref, content in entry.descriptions:
            await self._ports.storage().descriptions.store.write(ref, descriptions.decode(content))
        return await self._store(replace(entry, descriptions=()), TrashState.RESTORED)

    async def purge(self, entry: Entry) -> None:
        """Delete the data of an entry, which needs no free space. Safe to repeat."""
        ports, parts = self._ports, entry.trashed_parts
        if entry.state is TrashState.TRASHED:
            await self._write(entries.mark_purging, entry)
            self.note(replace(entry, is_purging=True))
        else:
            parts += entry.data.parts
            if entry.data.kind is TrashKind.VM:
                directory = ports.data.vm(entry.data.key).directory
                await ports.storage().backend.undefine(entry.data.key, str(directory))
        for part in await find_disks(ports, self.reachable(parts)):
            if is_file(part.path):
                with file_errors("purging the trash"):
                    await in_thread(partial(_remove_path, Path(part.path)))
            else:
                await ports.storage().backend.storage(part.path).remove_volume(part.path)
        await self.forget(entry)

    async def forget(self, entry: Entry) -> None:
        """Remove an entry, but not its data."""
        if entry.state is not TrashState.REFUSED:
            await self._write(entries.forget, entry)
        self.entries.pop(entry.id, None)

    def reachable(self, parts: Iterable[Part]) -> tuple[Part, ...]:
        """Omit the parts in pools that this node no longer has. Their files stay."""
        pools, node = self._ports.state().pools, self._ports.node
        names = {"", *(name for name, pool in pools.items() if pool.spec.includes(node))}
        return tuple(part for part in parts if part.pool in names)

    async def _store(self, entry: Entry, state: TrashState) -> Entry:
        ports = self._ports
        entry = replace(
            entry,
            state=state,
            refusal=RefusalReason.NONE,
            since_ms=ports.now_ms(),
            records=record_summary(ports.state(), ports.node, entry.data),
        )
        await self._write(entries.save, entry)
        self.note(entry)
        return entry

    async def _write(self, change: Callable[[Path, Entry], None], entry: Entry) -> None:
        with file_errors("updating the trash"):
            await in_thread(partial(change, self._ports.data.trash, entry))

    async def _move(self, sources: tuple[Part, ...], targets: tuple[Part, ...]) -> None:
        target_of = dict(zip(sources, targets, strict=True))
        for part in await find_disks(self._ports, sources):
            source, target = part.path, target_of[part].path
            if is_file(source):
                with file_errors(f"moving {source}"):
                    await in_thread(partial(_rename, Path(source), Path(target)))
            else:
                await self._ports.storage().backend.storage(source).rename(source, target)

    async def remove_domain(self, uuid: str) -> None:
        """Save the TPM state and the snapshots' metadata in the VM's directory."""
        backend, files = self._ports.storage().backend, self._ports.data.vm(uuid)
        if await in_thread(files.directory.exists) and (tpm := await backend.read_tpm_state(uuid)):
            with file_errors("saving the TPM state"):
                await in_thread(partial(write_private, files.tpm_state, tpm))
        await backend.undefine_keeping_files(uuid, str(files.directory))

    def _id_for(self, data: GuestData) -> str:
        """Return an ID that a refusal also has after a restart of the daemon."""
        if entry := self.entry_in_place(data):
            return entry.id
        names = (f"{self._ports.node} {data.kind} {data.key} {number}" for number in count())
        ids = (hashlib.sha256(name.encode()).hexdigest()[:_ID_DIGITS] for name in names)
        return next(candidate for candidate in ids if candidate not in self.entries)

    def _name_and_tenant(self, data: GuestData, findings: Findings) -> tuple[str, str]:
        for found in findings.descriptions.values():
            vm = found.deleted.vm if found.deleted else found.vm
            if record := found.old_disk or vm or next(iter(found.volumes), None):
                return record.name, record.owner
        vm = retention.vm_of(self._ports.state(), data.key)
        return ("", "") if vm is None else (vm.name, vm.owner)


def _rename(source: Path, target: Path) -> None:
    if target.exists():
        raise BlixardError(Code.FAILED_PRECONDITION, f"{target} already exists")
    capture_markers.hand_over(source, target)
    source.rename(target)
    sync_directory(target.parent)


def _remove_path(path: Path) -> None:
    if path.is_dir():
        remove_directory(path)
    else:
        capture_markers.remove(path)
        path.unlink(missing_ok=True)
        sync_directory(path.parent)
