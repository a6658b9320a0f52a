"""Versions order the backups of a VM, whatever their dates."""

from __future__ import annotations

import dataclasses
import json
from itertools import permutations
from pathlib import Path
from typing import Any

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.data_version import DataVersion
from blixard.model.recovery_point import PointKind, RecoveryPoint, rank_points
from blixard.model.schedule import Retention
from blixard.model.vm_backup import VmBackup, backup_id, backup_point, rank_backups
from blixard.reconcile.backup.create import take_backup
from blixard.reconcile.backup.offsite_retention import BucketRetention
from blixard.scheduler.backup.choice import history_of
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.vm.backups import back_up, list_backups, restore, store_files, store_path

YEAR_MS = 365 * 86_400_000


async def misdated_backup(node: InProcessNode, years: int, **overrides: Any) -> VmBackup:
    ports = node.pipeline.node_ctx.backup_ports
    at_ms = ports.now_ms() + years * YEAR_MS
    ports = dataclasses.replace(ports, now_ms=lambda: at_ms, **overrides)
    uuid = node.vm("web1").uuid
    return (await take_backup(ports, uuid, store="", backup_id=backup_id(at_ms, ""))).backup


async def test_last_backup_is_restored_and_retained(
    node: InProcessNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    with monkeypatch.context() as old_release:
        old_release.setattr("blixard.reconcile.backup.create.version_after", lambda *_: UNSET)
        unversioned = await misdated_backup(node, 2)
    assert unversioned.version is UNSET
    ahead, _, latest_date = await misdated_backup(node, 1), await back_up(node), await back_up(node)
    assert latest_date.incremental
    last = await misdated_backup(node, -1, log_position=lambda: DataVersion(1, 1))
    assert (await list_backups(node, "web1")).default_backup == last.id
    assert (await restore(node, new_name="copy", dry_run=True)).backup == last.id

    retention, ports = BucketRetention(Retention(last=1)), node.pipeline.node_ctx.backup_ports
    async with ports.stores.open_store("") as handle:
        labels = await handle.run(lambda store: store.directory.labels())
        await handle.run(lambda store: retention.read_source(store, labels))
    kept = retention.retained(labels, (), node.state, ports.now_ms())
    assert {label.id for label in kept} == {unversioned.id, ahead.id, latest_date.id, last.id}

    inherited = replace(last, id="", cluster_id="other", version=DataVersion(9, 9))
    history = history_of(node.vm("web1"), node.state.cluster_id, [inherited, latest_date])
    assert [backup.id for backup in rank_backups(history)] == [latest_date.id, ""]


async def test_manifest_has_only_the_released_fields(node: InProcessNode) -> None:
    assert (await back_up(node)).version
    current, released = (
        json.loads(store_files(store, "backups")[0].read_bytes().splitlines()[1])
        for store in (store_path(node), Path(__file__).with_name("store-1"))
    )
    assert (current.keys(), current["backup"].keys()) == (
        released.keys(),
        released["backup"].keys(),
    )


def test_misdated_backup_outranks_neither_later_backups_nor_a_later_replica() -> None:
    ranked = [
        RecoveryPoint(PointKind.REPLICA, at_ms=30, reachable=True),
        backup_point(VmBackup(created_at_ms=20, version=DataVersion(2, 1)), is_offsite=True),
        backup_point(VmBackup(created_at_ms=99, version=DataVersion(1, 7))),
        RecoveryPoint(PointKind.OLD_DISK, at_ms=15, reachable=True),
        backup_point(VmBackup(created_at_ms=10)),
    ]
    assert all(rank_points(points) == ranked for points in permutations(ranked))
