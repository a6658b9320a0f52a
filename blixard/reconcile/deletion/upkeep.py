"""Carries out an operator's changes to the trash, and removes expired and outdated entries."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

import structlog
from msgspec.structs import replace

from blixard.model.errors import BlixardError, Code
from blixard.model.trash import TrashEntry, TrashKind, TrashState, describe_data
from blixard.reconcile.deletion import rules
from blixard.reconcile.deletion.entries import Entry
from blixard.reconcile.deletion.evidence import Findings, find_disks
from blixard.reconcile.deletion.gate import DeletionGate
from blixard.reconcile.deletion.guest_data import is_current, record_summary
from blixard.reconcile.deletion.rules import Cause
from blixard.reconcile.pools.paths import DiskPaths

_log = structlog.get_logger(__name__)

CHECK_SECONDS = 30.0


def list_entries(gate: DeletionGate) -> tuple[TrashEntry, ...]:
    """Return the entries, oldest first. Reads only memory.

    A refusal whose records have changed is omitted: no command accepts that entry, and the next
    check drops it.
    """
    state, node = gate.ports.state(), gate.ports.node
    entries = sorted(gate.trash.entries.values(), key=lambda entry: (entry.since_ms, entry.id))
    return tuple(
        entry.view(node)
        for entry in entries
        if entry.state is not TrashState.REFUSED
        or entry.records == record_summary(state, node, entry.data)
    )


def _is_outdated(gate: DeletionGate, entry: Entry) -> bool:
    """Return whether data in place has got another purpose, so that a VM may need the data now."""
    if entry.state is TrashState.TRASHED:
        return False
    paths = DiskPaths(gate.ports.state(), gate.ports.node, gate.ports.data)
    if not entry.is_recorded and is_current(paths, entry.data):
        return True
    return entry.records != record_summary(paths.state, paths.node, entry.data)


async def delete(gate: DeletionGate, entry: Entry, *, to_trash: bool, dry_run: bool) -> None:
    """Delete the data of an entry, or move the data to the trash."""
    if to_trash and not dry_run:
        entry = await _finish_restore(gate, entry)
    findings = await require_unused(gate, entry)
    if dry_run:
        return
    if not to_trash:
        await gate.trash.purge(entry)
    elif entry.state is not TrashState.TRASHED:
        await gate.trash.add(await gate.trash.new_entry(entry.data, findings))


async def run(gate: DeletionGate, now_ms: Callable[[], int]) -> None:
    """Call `check_entries` periodically while there are entries.

    :param now_ms: returns the earliest time that can be the current time, so that one fast clock
        does not empty the trash.
    """
    while True:
        await gate.trash.has_entries.wait()
        await asyncio.sleep(CHECK_SECONDS)
        await check_entries(gate, now_ms())
        if not gate.trash.entries:
            gate.trash.has_entries.clear()


async def check_entries(gate: DeletionGate, now_ms: int) -> None:
    """Purge the expired entries, and drop the entries that no longer apply."""
    for entry in list(gate.trash.entries.values()):
        try:
            async with gate.lock(entry.data):
                if gate.trash.entries.get(entry.id) is entry:
                    await _check_entry(gate, entry, now_ms)
        except BlixardError as error:
            _log.warning("failed to update a trash entry", id=entry.id, error=str(error))


async def _check_entry(gate: DeletionGate, entry: Entry, now_ms: int) -> None:
    ports = gate.ports
    if entry.state is TrashState.REFUSED:
        if _is_outdated(gate, entry) or not await gate.still_refuses(entry.id):
            await gate.trash.forget(entry)
    elif entry.state is TrashState.RESTORED:
        await ports.read_index()
        entry = await _finish_restore(gate, entry)
        exists = await find_disks(ports, gate.trash.reachable(entry.data.parts))
        if _is_outdated(gate, entry) or not exists:
            await gate.trash.forget(entry)
    elif entry.is_purging or entry.expires_at_ms <= now_ms:
        await ports.read_index()  # A cluster without quorum may be about to need the data.
        if not rules.must_wait(ports.state(), ports.node, Cause.EXPIRED):
            await require_unused(gate, entry, Cause.UNRECORDED)
            await gate.trash.purge(entry)
            ports.audit("PurgeTrash", entry.view(ports.node))


async def _finish_restore(gate: DeletionGate, entry: Entry) -> Entry:
    """Complete a restore from the trash that version 0.19.0 has begun."""
    is_interrupted = entry.state is TrashState.RESTORED and (
        entry.descriptions
        or await find_disks(gate.ports, gate.trash.reachable(entry.trashed_parts))
    )
    return await gate.trash.restore(entry) if is_interrupted else entry


async def require_unused(
    gate: DeletionGate, entry: Entry, cause: Cause = Cause.DISCARDED
) -> Findings:
    """Examine the data of an entry. Raises FAILED_PRECONDITION if something needs the data."""
    if entry.is_recorded or _is_outdated(gate, entry):
        raise _precondition(gate, entry, "may be needed by a VM")
    kind, parts = entry.data.kind, entry.data.parts
    if entry.state is TrashState.TRASHED:  # A domain with the VM's UUID uses other files.
        kind, parts = TrashKind.DISK if kind is TrashKind.VM else kind, entry.trashed_parts
    findings = await gate.examine(
        replace(entry.data, kind=kind, parts=gate.trash.reachable(parts)), cause
    )
    if findings.evidence.is_in_use:
        raise _precondition(gate, entry, "is in use")
    return findings


def _precondition(gate: DeletionGate, entry: Entry, problem: str) -> BlixardError:
    subject = describe_data(entry.view(gate.ports.node))
    return BlixardError(Code.FAILED_PRECONDITION, f"{subject} {problem}", field="id")
