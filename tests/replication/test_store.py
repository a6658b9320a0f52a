"""A holder has the last whole copy, whatever comes or fails, and hands it over as a VM's files."""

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
from blixard.model.boot_state import BootState
from blixard.model.errors import BlixardError, Code
from blixard.model.image import ImageFormat
from blixard.model.record import VmRecord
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
"""By disk and number, the byte of which each block is made."""


class Holder:
    def __init__(self, root: Path) -> None:
        self.layout = Layout(root)
        self.backend = FakeBackend(root / "fake")
        (root / "image").write_bytes(b"i" * BLOCK_BYTES)
        self.store = ReplicaStore(self.layout, self.backend, lambda _: root / "image")
        self.directory = self.layout.replicas / VM.uuid

    async def send(
        self, name: str, blocks: Blocks, *, new: bool = False, only: int = 99, fails: bool = False
    ) -> None:
        """A checkpoint, of whose blocks `only` so many arrive."""
        state = boot.encode_boot_state(BootState(variables=name.encode()))
        told = ReplicaCheckpoint(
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
        async with self.store.open_replica(VM.uuid) as copy:
            copy.load()
            point = copy.assign_files(told, set(blocks) if new else set())
            async with copy.receive_checkpoint(point, plan, state) as arrival:
                for key, extent, data in parts[:only]:
                    await arrival.put(*pieces.build_piece(key, [(extent, data)]))
                if fails:
                    raise OSError(errno.ENOSPC, "No space left on device")

    async def recovered(self) -> tuple[str, dict[str, dict[int, bytes]]]:
        point = await self.store.promote(VM, [VOLUME])
        assert self.layout.vm(VM.uuid).nvram.read_text() == point.checkpoint
        paths = {ROOT_DISK_KEY: self.layout.vm(VM.uuid).disk, VOLUME: self.layout.volume(VOLUME)}
        return point.checkpoint, {
            key: {at // BLOCK_BYTES: block[:1] for at, block in DiskContent(path).blocks().items()}
            for key, path in paths.items()
            if path.exists()
        }


@pytest.fixture
async def holder(tmp_path: Path) -> AsyncIterator[Holder]:
    made = Holder(tmp_path)
    await made.backend.open()
    await made.send("first", {ROOT_DISK_KEY: {1: b"a", 2: b"a"}, VOLUME: {0: b"v"}}, new=True)
    yield made
    await made.backend.close()


FIRST = ("first", {ROOT_DISK_KEY: {1: b"a", 2: b"a"}, VOLUME: {0: b"v"}})


async def test_deltas_are_few_and_the_newest_wins(holder: Holder) -> None:
    for number in range(2 * DELTAS_MAX + 3):
        await holder.send(
            f"c{number}", {ROOT_DISK_KEY: {2: bytes([65 + number]), 0: b"\0"}, VOLUME: {}}
        )
        assert 0 < len(list(holder.directory.glob("delta-*"))) <= DELTAS_MAX
    assert await holder.recovered() == (
        "c18",
        {ROOT_DISK_KEY: {0: b"", 1: b"a", 2: b"S"}, VOLUME: {0: b"v"}},
    )


@pytest.mark.parametrize("new", [False, True])
@pytest.mark.parametrize("fails", [False, True])
async def test_a_checkpoint_that_is_cut_off_leaves_the_one_before(
    holder: Holder, new: bool, fails: bool
) -> None:
    sending = holder.send("cut", {ROOT_DISK_KEY: {1: b"x", 3: b"x"}}, new=new, only=1, fails=fails)
    if fails:
        before = set(holder.directory.iterdir())
        with pytest.raises(BlixardError) as raised:
            await sending
        assert raised.value.code is Code.RESOURCE_EXHAUSTED
        assert set(holder.directory.iterdir()) == before
    else:
        await sending
    assert await holder.recovered() == FIRST


@pytest.mark.parametrize(("new", "kept"), [(False, {2: b"a"}), (True, {})])
async def test_what_is_owed_makes_it_whole(
    holder: Holder, new: bool, kept: dict[int, bytes]
) -> None:
    await holder.send("cut", {ROOT_DISK_KEY: {1: b"x", 3: b"x"}}, new=new, only=1)
    arriving = index.read(holder.directory).arriving
    assert arriving is not None
    assert arriving.owed == {ROOT_DISK_KEY: [Extent(3 * BLOCK_BYTES, BLOCK_BYTES)]}
    await holder.send("rest", {ROOT_DISK_KEY: {3: b"y"}})
    assert await holder.recovered() == ("rest", {ROOT_DISK_KEY: {1: b"x", 3: b"y", **kept}})


async def test_old_deltas_do_not_reach_a_disk_that_began_anew(holder: Holder) -> None:
    await holder.send("changed", {ROOT_DISK_KEY: {5: b"x"}, VOLUME: {}})
    await holder.send("anew", {ROOT_DISK_KEY: {6: b"y"}}, new=True)
    assert len(list(holder.directory.glob("d*"))) == 1
    assert await holder.recovered() == ("anew", {ROOT_DISK_KEY: {6: b"y"}})


async def test_a_damaged_delta_is_never_handed_over(holder: Holder) -> None:
    await holder.send("changed", {ROOT_DISK_KEY: {5: b"x"}})
    (delta,) = holder.directory.glob("delta-*")
    delta.write_bytes(delta.read_bytes()[:-1] + b"y")
    with pytest.raises(BlixardError, match="the copy is damaged"):
        await holder.recovered()
    assert not holder.layout.vm(VM.uuid).disk.exists()


@pytest.mark.parametrize("step", range(1, 9))
@pytest.mark.parametrize("other_disk", [False, True])
async def test_handing_over_goes_on_after_a_failure_at_any_rename(
    holder: Holder, monkeypatch: pytest.MonkeyPatch, step: int, other_disk: bool
) -> None:
    await holder.send("changed", {ROOT_DISK_KEY: {2: b"x"}, VOLUME: {1: b"w"}})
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
            await holder.recovered()
    assert await holder.recovered() == expected
    holder.layout.vm(VM.uuid).nvram.write_text("the guest's own")
    await holder.store.promote(VM, [VOLUME])
    assert holder.layout.vm(VM.uuid).nvram.read_text() == "the guest's own"


async def test_no_disk_is_overwritten(holder: Holder) -> None:
    holder.layout.volumes.mkdir()
    holder.layout.volume(VOLUME).write_text("older data")
    with pytest.raises(BlixardError, match="already exists"):
        await holder.recovered()
    holder.layout.volume(VOLUME).unlink()
    assert await holder.recovered() == FIRST


async def test_changes_that_would_fill_the_disk_are_refused_before_they_come(
    small_disk: Path,
) -> None:
    holder = Holder(small_disk)
    await holder.backend.open()
    await holder.send("first", FIRST[1], new=True)
    (small_disk / "guests").write_bytes(b"g" * (5 << 19))
    with pytest.raises(BlixardError, match=r"the changes need 2\S* MiB") as raised:
        await holder.send("large", {ROOT_DISK_KEY: dict.fromkeys(range(16), b"x")})
    assert raised.value.code is Code.RESOURCE_EXHAUSTED
    assert await holder.recovered() == FIRST
    await holder.backend.close()
