"""Fixed replies that several client and CLI tests script. See `tests.support.api_node`."""

from __future__ import annotations

from typing import Any

from msgspec.structs import replace

from blixard.model import requests as r
from blixard.model.cluster import Member, MemberState, Node
from blixard.model.image import Image, ImportPhase
from blixard.model.operation import MigrationWay, Operation, OperationState, Progress
from blixard.model.placement import NodeLoad

MIB = 1 << 20
CREATED_MS = 1_800_000_000_000

_LOAD = NodeLoad(memory_mib=3072, most_memory_mib=7680, vcpus=4, most_vcpus=64, disk_mib=1024)
NODES = r.ListNodesReply(
    nodes=(
        Node(name="demo1", networks=("user", "nat", "lan"), load=_LOAD),
        Node(name="demo2", networks=("user", "nat", "dmz", "lan"), load=_LOAD),
    )
)

_IMPORTED = Image(name="x", version="1", sha256="0" * 64, size_bytes=4096)
IMPORT_PROGRESS = (
    r.ImportProgress(phase=ImportPhase.COPYING, done_bytes=1024, total_bytes=4096),
    r.ImportProgress(
        phase=ImportPhase.DONE, done_bytes=4096, total_bytes=4096, image=_IMPORTED, changed=True
    ),
)
"""The stream of an import of the image x:1."""


def member(name: str, state: MemberState = MemberState.READY, **fields: Any) -> Member:
    """Return a voter whose address is its name."""
    address = f"{name}:7002"
    return Member(name=name, state=state, votes=True, address=address, version="0.3.0", **fields)


def members(*others: Member, leader: str = "demo1") -> r.ListMembersReply:
    """Return the list of demo1 and other members."""
    return r.ListMembersReply(
        members=(member("demo1", leads=True), *others), leader=leader, level=3
    )


def migration(name: str = "web1", operation_id: str = "0000000a") -> Operation:
    """Return a live migration from demo1 to demo2 that has just been created."""
    return Operation(
        id=operation_id,
        name=name,
        source="demo1",
        target="demo2",
        way=MigrationWay.LIVE,
        created_at_ms=CREATED_MS,
        since_ms=CREATED_MS,
        principal="unix root",
    )


def ended(
    operation: Operation, state: OperationState = OperationState.COMPLETED, message: str = ""
) -> Operation:
    """Return a migration as it ends, after 14.3 s."""
    progress = Progress(bytes_done=1200 * MIB, bytes_total=1200 * MIB, downtime_ms=120)
    since_ms = CREATED_MS + 14_300
    return replace(operation, state=state, message=message, progress=progress, since_ms=since_ms)


def migration_updates(operation: Operation) -> list[r.OperationReply]:
    """Return the FollowOperation stream of a migration that succeeds."""
    copying = Progress(300 * MIB, 1200 * MIB, 90 * MIB, 80)
    copied = replace(copying, bytes_done=1200 * MIB)
    transferring = replace(operation, state=OperationState.TRANSFERRING, progress=copying)
    updates = (
        operation,
        replace(transferring, message="copies disks", seconds_left=10),
        replace(operation, state=OperationState.SWITCHING, progress=copied),
        replace(operation, state=OperationState.COMPLETING, progress=copied),
        ended(operation),
    )
    return [r.OperationReply(operation=update) for update in updates]
