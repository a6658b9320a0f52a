"""Damage in a store: new backups do not inherit it, scrubs find it, and it is reported."""

from __future__ import annotations

import asyncio
import json
import time
from pathlib import Path
from typing import Any

import pytest

from blixard.backups import scrub
from blixard.backups.health import ScrubState
from blixard.backups.lease import LeasePurpose
from blixard.backups.pack_reader import PackReader
from blixard.backups.scrub import Scrubber, is_scrub_due
from blixard.daemon.cluster.timekeeping import unix_ms
from blixard.hypervisor.fake import content
from blixard.model import requests as r
from blixard.model.cluster import Role
from blixard.model.vm_backup import VmBackupStore
from blixard.reconcile.backup.scheduled_runs import _restorable_by_id
from tests.backups.conftest import IMAGE
from tests.support.clusters.in_process_node import ROLES, InProcessNode
from tests.support.vm.backups import (
    BLOCK,
    back_up,
    delete,
    disk,
    disks,
    expect_error,
    list_backups,
    restore,
    seeded_bytes,
    store_files,
    store_path,
    verify_backups,
    volume,
)

WEEK_MS = 7 * 24 * 3_600_000
IN_ROOT_DISK = seeded_bytes("root", 3 * BLOCK)[BLOCK : BLOCK + 32]
IN_VOLUME = seeded_bytes("data", 2 * BLOCK)[:32]
IN_IMAGE = IMAGE[:32]
ROOT_DISK_DAMAGED = "chunks of its root disk are missing or damaged"


def flip_bit(node: InProcessNode, data: bytes) -> Path:
    """Damage the chunk that contains `data`, and return its pack."""
    (pack,) = (path for path in store_files(store_path(node), "packs") if data in path.read_bytes())
    stored = bytearray(pack.read_bytes())
    stored[stored.index(data)] ^= 1
    pack.write_bytes(stored)
    return pack


async def damage(node: InProcessNode) -> list[str]:
    return [backup.damage or "" for backup in (await list_backups(node)).backups]


async def store_status(node: InProcessNode) -> VmBackupStore:
    reply = await node.call("VmService/ListVmBackupStores", r.ListVmBackupStoresRequest())
    store: VmBackupStore = reply.stores[0]
    return store


async def status_count(node: InProcessNode, **outer: Any) -> int:
    reply = await node.call("ClusterService/GetClusterStatus", r.GetClusterStatusRequest(), **outer)
    count: int = reply.damaged_backups
    return count


def scrubber(node: InProcessNode, *, interval_ms: int = WEEK_MS, rate: int = 1 << 40) -> Scrubber:
    node_ctx = node.pipeline.node_ctx
    return Scrubber(
        node_ctx.backups,
        "nas",
        interval_ms=interval_ms,
        bytes_per_second=rate,
        now_ms=node_ctx.now_ms,
    )


@pytest.mark.parametrize("data", [IN_ROOT_DISK, IN_VOLUME, IN_IMAGE], ids=["root", "data", "image"])
async def test_a_full_backup_does_not_inherit_unknown_damage(
    node: InProcessNode, data: bytes
) -> None:
    first = await back_up(node)
    pack = flip_bit(node, data)
    full = await back_up(node, full=True)
    assert (await store_status(node)).damaged_packs == 1
    pack.unlink()  # the new backup does not need the pack, and has repaired the first
    assert await verify_backups(node) == {first.id: "", full.id: ""}


async def test_a_pack_marked_during_a_backup_is_not_relied_on(node: InProcessNode) -> None:
    await back_up(node)
    pack = flip_bit(node, IN_ROOT_DISK)
    content.write(disk(node), 0, seeded_bytes("new"))

    def mark(operation: str, uuid: str) -> None:
        if operation == "checkpoint:read":  # as another node's scrub would
            (store_path(node) / "work" / f"damaged-{pack.name}").touch()

    node.fail = mark
    assert not (await back_up(node)).incremental, "the damaged chunk had to be read again"
    pack.unlink()
    await restore(node, new_name="copy")
    assert disks(node, "copy") == disks(node)


async def test_known_damage_is_shown_until_it_is_repaired(node: InProcessNode) -> None:
    await back_up(node)
    flip_bit(node, IN_ROOT_DISK)
    assert await damage(node) == [""]
    await verify_backups(node)

    assert await damage(node) == [ROOT_DISK_DAMAGED]
    assert "1 backup of web1 is damaged" in (await list_backups(node)).warnings[0]
    assert (await status_count(node), await status_count(node, tenants=("acme",))) == (1, 0)
    metrics = (await node.pipeline.metrics_text(ROLES[Role.ADMIN])).decode()
    assert 'blixard_backup_store_damaged_backups{store="nas"} 1.0' in metrics
    store = await store_status(node)
    assert (store.damaged_backups, store.damaged_packs, store.problem) == (1, 1, "")
    error = await expect_error(restore(node, new_name="copy", dry_run=True))
    assert "cannot be restored: the backup has chunks that are missing or damaged" in error.message

    await back_up(node)
    assert (await damage(node), await status_count(node)) == (["", ""], 0)
    await restore(node, new_name="copy", dry_run=True)
    await delete(node)
    assert not list((store_path(node) / "work").iterdir())


async def test_restore_does_not_advise_the_damaged_backup_that_it_skips(
    node: InProcessNode,
) -> None:
    intact, overwritten = await back_up(node), seeded_bytes("overwritten")
    content.write(volume(node, "data"), 5 * BLOCK, overwritten)
    damaged = await back_up(node)
    flip_bit(node, overwritten[:32])
    await verify_backups(node)
    reply = await restore(node, new_name="copy", dry_run=True)
    assert reply.backup == intact.id
    assert reply.selection.endswith(f"The newer backup {damaged.id} is damaged")


async def test_only_backups_that_need_the_damaged_chunk_are_marked(node: InProcessNode) -> None:
    old = await back_up(node)
    content.write(volume(node, "data"), 5 * BLOCK, seeded_bytes("overwritten"))
    kept = await back_up(node)
    flip_bit(node, IN_VOLUME)
    await scrubber(node).step()
    assert await damage(node) == ["chunks of volume data are missing or damaged", ""]
    await restore(node, backup=kept.id, new_name="copy", dry_run=True)

    items = node.stream("VmService/BackupVm", r.BackupVmRequest(name="web1"))
    assert "1 backup of web1 is damaged" in [item async for item in items][-1].warnings[0]
    await delete(node, old)
    assert await status_count(node) == 0
    assert [path.name for path in (store_path(node) / "work").iterdir()] == ["scrub.json"]


async def test_a_dry_run_reports_a_damaged_image_only_if_it_is_needed(
    node: InProcessNode, other: InProcessNode
) -> None:
    await back_up(node)
    flip_bit(node, IN_IMAGE)
    await verify_backups(node)
    await restore(node, new_name="copy", dry_run=True)
    error = await expect_error(restore(other, new_identity=True, dry_run=True))
    assert "has chunks that are missing or damaged" in error.message


async def test_manifests_get_no_field_that_older_versions_refuse(node: InProcessNode) -> None:
    await back_up(node)
    (manifest,) = store_files(store_path(node), "backups")
    assert "damage" not in json.loads(manifest.read_bytes().splitlines()[1])["backup"]


@pytest.mark.parametrize("fault", ["pack gone", "table", "manifest"])
async def test_a_scrub_finds_other_kinds_of_damage(node: InProcessNode, fault: str) -> None:
    await back_up(node)
    (path,) = store_files(store_path(node), "backups" if fault == "manifest" else "packs")
    if fault == "pack gone":
        path.unlink()
    else:
        stored = bytearray(path.read_bytes())
        stored[-50] ^= 1
        path.write_bytes(stored)
    await scrubber(node).step()
    assert all(await damage(node))
    assert await status_count(node) == 1


async def test_the_daemon_scrubs_by_default(
    node: InProcessNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    await back_up(node)
    flip_bit(node, IN_ROOT_DISK)
    await node.stop()
    monkeypatch.setattr(scrub, "FIRST_POLL_SECONDS", 0)
    monkeypatch.setattr(scrub, "POLL_SECONDS", 0.05)
    await node.start()
    async with asyncio.timeout(60):
        while not (store := await store_status(node)).scrubbed_at_ms:
            await asyncio.sleep(0.05)
    assert store.damaged_backups == 1


async def test_nodes_share_a_scrub_and_only_one_works_at_a_time(
    node: InProcessNode, other: InProcessNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("blixard.backups.packs.PACK_BYTES", 2 * BLOCK)
    monkeypatch.setattr(scrub, "SLICE_SECONDS", 0)
    await back_up(node)
    packs = [path.name for path in store_files(store_path(node), "packs")]
    verified: list[str] = []
    verify = PackReader.verify

    def recording(reader: PackReader, pack: str) -> None:
        verified.append(pack)
        verify(reader, pack)

    monkeypatch.setattr(PackReader, "verify", recording)
    assert await scrubber(node).step()
    async with node.pipeline.node_ctx.backups.open_store("nas") as handle:
        await handle.run(lambda store: store.take_lease(LeasePurpose.SCRUB))
        assert not await scrubber(other).step()
    assert verified == packs[:1]
    while await scrubber(other).step():
        pass
    assert (verified, len(packs) > 2) == (packs, True)

    await scrubber(node).step()
    assert verified == packs, "the next scrub is not due"
    node.clock_offset_ms = WEEK_MS
    await scrubber(node, interval_ms=0).step()
    assert verified == packs, "scrubs are off"
    await scrubber(node).step()
    assert verified == [*packs, packs[0]]


async def test_scrub_respects_its_rate_limit(node: InProcessNode) -> None:
    rate = 2 * (await back_up(node)).written_bytes
    started = time.monotonic()
    await scrubber(node, rate=rate).step()
    assert 7 * BLOCK / (time.monotonic() - started) <= rate


async def test_damage_found_elsewhere_is_assessed_without_a_scrub(node: InProcessNode) -> None:
    await back_up(node)
    flip_bit(node, IN_ROOT_DISK)
    await expect_error(restore(node, new_name="copy"))
    await scrubber(node, interval_ms=0).step()
    assert await damage(node) == [ROOT_DISK_DAMAGED]


@pytest.mark.parametrize(
    ("finished_ago_ms", "cursor", "due"),
    [(WEEK_MS - 1, "", False), (WEEK_MS, "", True), (1, "ab", True), (-WEEK_MS, "", True)],
)
def test_scrub_is_due_after_its_interval_or_if_unfinished(
    finished_ago_ms: int, cursor: str, due: bool
) -> None:
    now_ms = unix_ms()
    state = ScrubState(finished_at_ms=now_ms - finished_ago_ms, cursor=cursor)
    assert is_scrub_due(state, now_ms, WEEK_MS) is due


async def test_retention_counts_a_backup_as_intact_if_its_chunks_in_a_damaged_pack_are(
    node: InProcessNode,
) -> None:
    first = await back_up(node)
    content.write(disk(node), 0, seeded_bytes("later", 16 * BLOCK))
    second = await back_up(node)
    flip_bit(node, IN_ROOT_DISK)
    problems = await verify_backups(node)
    assert (bool(problems[first.id]), problems[second.id]) == (True, "")
    async with node.pipeline.node_ctx.backups.open_store("nas") as handle:
        restorable = await handle.run(lambda store: _restorable_by_id(store, [first, second]))
    assert restorable == {first.id: False, second.id: True}
