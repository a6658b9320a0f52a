"""The replica store keeps the last complete replica through failures, and promotes it."""

from __future__ import annotations

import errno
from collections.abc import AsyncIterator, Mapping
from pathlib import Path
from typing import Any

import pytest

from blixard.hypervisor.contract.checkpoints import BLOCK_BYTES, Extent
from blixard.hypervisor.fake import FakeBackend
from blixard.hypervisor.fake.content import DiskContent
from blixard.hypervisor.host.layout import Layout
from blixard.model.errors import BlixardError, Code
from blixard.model.formats.boot_state import BootState
from blixard.model.image import ImageFormat
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import VmSpec
from blixard.replication import boot, index, pieces
from blixard.replication.index import ROOT_DISK_KEY, DiskFile, ReplicaCheckpoint
from blixard.replication.replica import DELTAS_MAX
from blixard.replication.store import ReplicaStore
from tests.images.conftest import small_disk

__all__ = ["small_disk"]

VM = VmRecord(
    name="web1",
    uuid="11111111-1111-1111-1111-111111111111",
    spec=VmSpec(),
    node="n1",
    image="tiny:1",
    image_sha256="ab" * 32,
    image_format=ImageFormat.RAW,
    disk_bytes=16 * BLOCK_BYTES,
)
VOLUME = "22222222-2222-2222-2222-222222222222"
Blocks = Mapping[str, Mapping[int, bytes]]
"""The fill byte of each block, by disk and block number."""


class ReplicaNode:
    def __init__(self, root: Path) -> None:
        self.layout = Layout(root)
        self.backend = FakeBackend(root / "fake")
        (root / "image").write_bytes(b"i" * BLOCK_BYTES)
        self.store = ReplicaStore(self.layout, self.backend, lambda _: root / "image")
        self.directory = self.layout.replicas / VM.uuid

    async def send(
        self, name: str, blocks: Blocks, *, new: bool = False, only: int = 99, fails: bool = False
    ) -> None:
        """Deliver a checkpoint, of which at most `only` blocks arrive."""
        state = boot.encode_boot_state(BootState(variables=name.encode()))
        announced = ReplicaCheckpoint(
            checkpoint=name,
            taken_at_ms=1,
            epoch=0,
            quiesced=True,
            image=VM.image_sha256,
            image_format="raw",
            boot=boot.digest(state),
            disks=dict.fromkeys(blocks, DiskFile(file="", size_bytes=VM.disk_bytes)),
        )
        parts = [
            (key, Extent(number * BLOCK_BYTES, BLOCK_BYTES), byte * BLOCK_BYTES)
            for key, of in blocks.items()
            for number, byte in of.items()
        ]
        plan = {key: [extent for of, extent, _ in parts if of == key] for key in blocks}
        async with self.store.open_replica(VM.uuid) as replica:
            replica.load()
            checkpoint = replica.assign_files(announced, set(blocks) if new else set())
            async with replica.receive_checkpoint(checkpoint, plan, state) as incoming:
                for key, extent, data in parts[:only]:
                    await incoming.put(*pieces.build_piece(key, [(extent, data)]))
                if fails:
                    raise OSError(errno.ENOSPC, "No space left on device")

    async def promoted_disks(self) -> tuple[str, dict[str, dict[int, bytes]]]:
        checkpoint = await self.store.promote(VM, [VOLUME])
        assert self.layout.vm(VM.uuid).nvram.read_text() == checkpoint.checkpoint
        paths = {ROOT_DISK_KEY: self.layout.vm(VM.uuid).disk, VOLUME: self.layout.volume(VOLUME)}
        return checkpoint.checkpoint, {
            key: {at // BLOCK_BYTES: block[:1] for at, block in DiskContent(path).blocks().items()}
            for key, path in paths.items()
            if path.exists()
        }


@pytest.fixture
async def node(tmp_path: Path) -> AsyncIterator[ReplicaNode]:
    replica_node = ReplicaNode(tmp_path)
    await replica_node.backend.open()
    await replica_node.send(
        "first", {ROOT_DISK_KEY: {1: b"a", 2: b"a"}, VOLUME: {0: b"v"}}, new=True
    )
    yield replica_node
    await replica_node.backend.close()


FIRST = ("first", {ROOT_DISK_KEY: {1: b"a", 2: b"a"}, VOLUME: {0: b"v"}})


async def test_deltas_are_few_and_the_newest_wins(node: ReplicaNode) -> None:
    for number in range(2 * DELTAS_MAX + 3):
        await node.send(
            f"c{number}", {ROOT_DISK_KEY: {2: bytes([65 + number]), 0: b"\0"}, VOLUME: {}}
        )
        assert 0 < len(list(node.directory.glob("delta-*"))) <= DELTAS_MAX
    assert await node.promoted_disks() == (
        "c18",
        {ROOT_DISK_KEY: {0: b"", 1: b"a", 2: b"S"}, VOLUME: {0: b"v"}},
    )


@pytest.mark.parametrize("new", [False, True])
@pytest.mark.parametrize("fails", [False, True])
async def test_interrupted_checkpoint_keeps_the_previous_one(
    node: ReplicaNode, new: bool, fails: bool
) -> None:
    sending = node.send("cut", {ROOT_DISK_KEY: {1: b"x", 3: b"x"}}, new=new, only=1, fails=fails)
    if fails:
        before = set(node.directory.iterdir())
        with pytest.raises(BlixardError) as raised:
            await sending
        assert raised.value.code is Code.RESOURCE_EXHAUSTED
        assert set(node.directory.iterdir()) == before
    else:
        await sending
    assert await node.promoted_disks() == FIRST


@pytest.mark.parametrize(("new", "kept"), [(False, {2: b"a"}), (True, {})])
async def test_sending_the_missing_blocks_completes_the_replica(
    node: ReplicaNode, new: bool, kept: dict[int, bytes]
) -> None:
    await node.send("cut", {ROOT_DISK_KEY: {1: b"x", 3: b"x"}}, new=new, only=1)
    arriving = index.read(node.directory).arriving
    assert arriving is not None
    assert arriving.owed == {ROOT_DISK_KEY: [Extent(3 * BLOCK_BYTES, BLOCK_BYTES)]}
    await node.send("rest", {ROOT_DISK_KEY: {3: b"y"}})
    assert await node.promoted_disks() == ("rest", {ROOT_DISK_KEY: {1: b"x", 3: b"y", **kept}})


async def test_old_deltas_are_not_applied_after_a_full_transfer(node: ReplicaNode) -> None:
    await node.send("changed", {ROOT_DISK_KEY: {5: b"x"}, VOLUME: {}})
    await node.send("full", {ROOT_DISK_KEY: {6: b"y"}}, new=True)
    assert len(list(node.directory.glob("d*"))) == 1
    assert await node.promoted_disks() == ("full", {ROOT_DISK_KEY: {6: b"y"}})


async def test_damaged_delta_is_never_promoted(node: ReplicaNode) -> None:
    await node.send("changed", {ROOT_DISK_KEY: {5: b"x"}})
    (delta,) = node.directory.glob("delta-*")
    delta.write_bytes(delta.read_bytes()[:-1] + b"y")
    with pytest.raises(BlixardError, match="the copy is damaged"):
        await node.promoted_disks()
    assert not node.layout.vm(VM.uuid).disk.exists()


@pytest.mark.parametrize("step", range(1, 9))
@pytest.mark.parametrize("other_disk", [False, True])
async def test_promotion_resumes_after_a_failure_at_any_rename(
    node: ReplicaNode, monkeypatch: pytest.MonkeyPatch, step: int, other_disk: bool
) -> None:
    await node.send("changed", {ROOT_DISK_KEY: {2: b"x"}, VOLUME: {1: b"w"}})
    rename, count = Path.rename, iter(range(1, 100))

    def failing(path: Path, target: Any) -> Path:
        if other_disk and path.parent != Path(target).parent:
            raise OSError(errno.EXDEV, "Invalid cross-device link")
        if next(count) == step:
            raise OSError(errno.EIO, "Input/output error")
        return rename(path, target)

    monkeypatch.setattr(Path, "rename", failing)
    expected = ("changed", {ROOT_DISK_KEY: {1: b"a", 2: b"x"}, VOLUME: {0: b"v", 1: b"w"}})
    if step < 8:
        with pytest.raises(BlixardError, match="Input/output error"):
            await node.promoted_disks()
    assert await node.promoted_disks() == expected
    node.layout.vm(VM.uuid).nvram.write_text("the guest's own")
    await node.store.promote(VM, [VOLUME])
    assert node.layout.vm(VM.uuid).nvram.read_text() == "the guest's own"


async def test_no_disk_is_overwritten(node: ReplicaNode) -> None:
    node.layout.volumes.mkdir()
    node.layout.volume(VOLUME).write_text("older data")
    with pytest.raises(BlixardError, match="already exists"):
        await node.promoted_disks()
    node.layout.volume(VOLUME).unlink()
    assert await node.promoted_disks() == FIRST


async def test_changes_that_would_fill_the_disk_are_refused_before_the_transfer(
    small_disk: Path,
) -> None:
    node = ReplicaNode(small_disk)
    await node.backend.open()
    await node.send("first", FIRST[1], new=True)
    (small_disk / "guests").write_bytes(b"g" * (5 << 19))
    with pytest.raises(BlixardError, match=r"the changes need 2\S* MiB") as raised:
        await node.send("large", {ROOT_DISK_KEY: dict.fromkeys(range(16), b"x")})
    assert raised.value.code is Code.RESOURCE_EXHAUSTED
    assert await node.promoted_disks() == FIRST
    await node.backend.close()
