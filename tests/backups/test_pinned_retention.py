"""Retention keeps a backup that a live restore in another cluster is reading."""

from __future__ import annotations

import pytest

from blixard.model.schedule import Retention
from tests.backups.test_live_restore import short_intervals
from tests.services.backup.test_schedules import prune, run_hourly, set_schedule, stored_backups
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.vm import live_copies

__all__ = ["short_intervals"]


async def test_schedule_keeps_the_backup_that_another_cluster_has_pinned(
    node: InProcessNode, other: InProcessNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("blixard.reconcile.backup.schedule_loop.MAX_INTERVAL_SECONDS", 0.05)
    monkeypatch.setattr("blixard.reconcile.backup.schedule_loop.MIN_INTERVAL_SECONDS", 0.01)
    await set_schedule(node, all_vms=True, every_seconds=3600, keep=Retention(last=1))
    (pinned,) = await run_hourly(node, range(1, 2))
    await live_copies.begin(other, new_identity=True)
    (newest,) = await run_hourly(node, range(2, 3))
    assert set(await stored_backups(node)) == {pinned, newest}
    await live_copies.finish(other)
    await prune(node)
    assert await stored_backups(node) == [newest]
