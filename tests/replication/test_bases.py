"""A full transfer sends only the blocks that differ from a copy on the replica node."""

from __future__ import annotations

from pathlib import Path

import pytest
from msgspec import UNSET

from blixard.hypervisor.contract.checkpoints import BLOCK_BYTES
from blixard.hypervisor.fake import content
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated import commands as c
from blixard.model.standby import Protect
from blixard.model.volume import MIB
from blixard.reconcile.replication import replicator
from blixard.services.views.replication import replication_status
from tests.replication.test_failover import (
    fail_over,
    restart_source,
    stop_source,
    wait_running,
    with_volume,
)
from tests.replication.test_replication import VOLUME, FaultyProxy, Guest, guest

__all__ = ["guest"]


def sent_blocks(guest: Guest) -> int:
    return sum(count for count, _ in guest.sent) // BLOCK_BYTES


async def test_other_replica_and_old_disk_receive_only_the_differences(
    guest: Guest, monkeypatch: pytest.MonkeyPatch
) -> None:
    await with_volume(guest)
    guest.write(4 * MIB, b"b" * (10 * MIB))
    content.write(guest.hosts["n1"].layout.volume(VOLUME.uuid), 0, b"v" * MIB)
    guest.change(spec={"protect": Protect(copies=2, every_seconds=3600)})
    await guest.wait_replicated(2)
    guest.write(20 * MIB, b"in a delta")
    await guest.replicate()
    await stop_source(guest, monkeypatch)
    guest.write(5 * MIB, b"lost, over replicated data")
    guest.write(40 * MIB, b"lost, in a new block")
    old_bytes = guest.hosts["n1"].layout.vm(guest.uuid).disk.read_bytes()
    fail_over(guest)
    await wait_running(guest)
    await guest.wait_replicated()
    assert (sent_blocks(guest), await guest.promoted_disks()) == (0, guest.disks())

    guest.write(6 * MIB + BLOCK_BYTES, b"new")
    guest.write(7 * MIB, bytes(BLOCK_BYTES))
    old = await restart_source(guest)
    await guest.wait_replicated(2)
    assert (sent_blocks(guest), await guest.promoted_disks("n1")) == (2, guest.disks())
    assert Path(old.paths[0]).read_bytes() == old_bytes
    guest.hosts.commit(c.DeleteOldDisk(id=old.id))
    await guest.until(lambda: not guest.hosts.state.old_disks)
    assert await guest.promoted_disks("n1") == guest.disks()


@pytest.mark.parametrize(
    ("failing_call", "blocks"), [("", 0), ("read_disk", 16), ("read_disk:read", 16)]
)
async def test_node_with_an_old_disk_is_preferred_and_the_disk_need_not_be_readable(
    guest: Guest, failing_call: str, blocks: int
) -> None:
    error = BlixardError(Code.FAILED_PRECONDITION, "Input/output error")
    guest.hosts["n1"].faults.failure = lambda call, path: (
        error if call == failing_call and "/old-" in path else None
    )
    guest.hosts.commit(
        c.RecoverVm(uuid=guest.uuid, expect_revision=guest.vm.revision, node=guest.replica.node)
    )
    await guest.wait_replicated()
    assert (guest.replica.node, sent_blocks(guest)) == ("n1", blocks)
    assert await guest.promoted_disks() == guest.disks()


async def test_interrupted_transfer_continues_to_use_its_base(guest: Guest) -> None:
    lost = [True]
    guest.write(0, b"b" * (16 * MIB))
    guest.hosts["n1"].faults.loses_checkpoints = lambda _: bool(lost and lost.pop())
    await guest.replicate()
    guest.write(0, b"c" * (2 * MIB))
    guest.sent.clear()
    lost.append(True)
    FaultyProxy(guest, guest.replica.node, MIB // 2, "cut")
    await guest.replicate()
    await guest.replicate()
    assert not guest.sent[0][1]
    assert sum(count for count, complete in guest.sent if complete) // BLOCK_BYTES == 32
    assert await guest.promoted_disks() == guest.disks()


async def test_long_transfer_shows_what_remains(
    guest: Guest, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(replicator, "PROGRESS_SECONDS", 0)
    guest.write(0, b"b" * (8 * MIB))
    guest.change(spec={"protect": Protect(copies=1, every_seconds=3599)})
    await guest.until(lambda: guest.replica.remaining_bytes)
    status = replication_status(guest.vm, guest.hosts.state, guest.replica.taken_at_ms)
    assert status is not None
    assert status.copies[0].message.endswith("MiB left)")
    await guest.until(lambda: guest.replica.remaining_bytes is UNSET)
