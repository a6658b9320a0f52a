"""Formats the space that disks, snapshots and replicas use."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Awaitable, Iterable, Iterator, Sequence

from blixard.cli.base.tables import tenant_table
from blixard.model.errors import BlixardError
from blixard.model.requests import DiskSpace, DiskSpaceKind, ListDiskSpaceReply
from blixard.model.syntax.sizes import format_bytes

DISKS = (DiskSpaceKind.ROOT_DISK, DiskSpaceKind.VOLUME)


async def entries_or_nothing(call: Awaitable[ListDiskSpaceReply]) -> tuple[DiskSpace, ...]:
    """Return a call's entries. A list must also work if a policy or an upgrade refuses the call."""
    try:
        return (await call).entries
    except BlixardError:
        return ()


def format_used(*entries: DiskSpace) -> str:
    """Format the sum of the entries' space; '' if a part is unknown."""
    if not entries or not all(entry.measured_at_ms for entry in entries):
        return ""
    return format_bytes(sum(entry.used_bytes for entry in entries))


def used_by_vm(disks: Iterable[DiskSpace]) -> dict[str, str]:
    """Format the space of all disks of each VM, by the VM's name."""
    by_vm = defaultdict(list)
    for disk in disks:
        by_vm[disk.vm].append(disk)
    return {vm: format_used(*entries) for vm, entries in by_vm.items()}


def space_rows(entries: Sequence[DiskSpace]) -> Iterator[tuple[str, str]]:
    """Yield the rows of ``vm show`` for the entries of one VM."""
    labels = {
        DiskSpaceKind.ROOT_DISK: "root disk",
        DiskSpaceKind.VOLUME: "volume {0.name}",
        DiskSpaceKind.SNAPSHOT: "snapshot {0.name}",
        DiskSpaceKind.REPLICA: "replica on {0.node}",
    }
    heading = "space used"
    for kind, label in labels.items():
        for entry in entries:
            if entry.kind is kind and entry.measured_at_ms:
                yield heading, f"{label.format(entry)}: {format_used(entry)}"
                heading = ""


def space_table(reply: ListDiskSpaceReply) -> str:
    """Format the entries as a table."""
    rows = (
        (
            entry.kind.value,
            entry.vm,
            entry.name,
            entry.node,
            entry.pool,
            format_bytes(entry.size_bytes) if entry.size_bytes else "",
            format_used(entry),
        )
        for entry in reply.entries
    )
    headers = ("KIND", "VM", "NAME", "NODE", "POOL", "SIZE", "USED")
    omitted = reply.total - len(reply.entries)
    more = f" and {omitted} more; --limit 0 shows all\n" if omitted else ""
    return tenant_table(headers, rows, (entry.tenant for entry in reply.entries)) + more
