"""Incremental rows equal freshly built rows, at each step of a drain and of a failover."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from blixard.model.ha import HaMode
from blixard.model.placement import PlacementSpec
from blixard.model.replicated import commands as c
from blixard.model.requests import WatchKind
from blixard.model.standby import Protect
from blixard.model.vm_recovery import RecoverVm
from blixard.services.views import records as views
from blixard.services.views.operations import operation_view
from blixard.services.views.summaries import vm_summary
from blixard.services.watch import cursor
from blixard.services.watch.snapshot import Changes, Snapshot, listing, messages
from blixard.services.watch.tracker import Tracker
from blixard.state.cluster import ClusterState
from tests.support.clusters.in_process_hosts import Hosts
from tests.support.watch import Mirror


async def record_states(root: Path) -> list[ClusterState]:
    """Return the state after each command of replication, a drain, and a failover."""
    (root / "tiny").write_bytes(b"i" * 512)
    hosts = Hosts(root)
    await hosts.start()
    try:
        await hosts.vm("plain")
        await hosts.vm("apart", placement=PlacementSpec(prefer_apart=("group",)))
        protect = Protect(copies=1, every_seconds=60)
        uuid = (
            await hosts.vm("db", node="n2", disk_mib=1, protect=protect, ha=HaMode.RESTART)
        ).uuid
        await hosts.until(lambda: any(s.is_whole for s in hosts.state.vms[uuid].kept_standbys))
        await hosts.wait_finished(hosts.drain("n1"))
        hosts.commit(c.UncordonNode(node="n1"))
        await hosts.until(lambda: any(s.is_whole for s in hosts.state.vms[uuid].kept_standbys))
    finally:
        await hosts.stop()
    vm = hosts.state.vms[uuid]
    replica = next(replica for replica in vm.kept_standbys if replica.is_whole)
    hosts.commit(c.NoteSilence(node="n2", silent=True))
    hosts.commit(
        RecoverVm(uuid=uuid, expect_revision=vm.revision, node=replica.node, host_is_off=True)
    )
    hosts.commit(c.NoteSilence(node="n2", silent=False))
    history, last = hosts.log.machine.history, hosts.log.applied.value
    return [state for index in range(1, last + 1) if (state := history.state_at(index))]


def fresh_rows(state: ClusterState) -> dict[str, dict[str, Any]]:
    return {
        "nodes": {name: views.node(node, state) for name, node in state.nodes.items()},
        "vms": {uuid: vm_summary(vm, state) for uuid, vm in state.vms.items()},
        "operations": {key: operation_view(item, state) for key, item in state.operations.items()},
        "images": {key: views.image(image, state) for key, image in state.images.items()},
        "volumes": {},
    }


def deliver(mirror: Mirror, snapshot: Snapshot, changes: Changes) -> Mirror:
    for message in messages(snapshot, changes, cursor="", now_ms=0):
        mirror.apply(message)
    return mirror


async def test_rows_are_correct_after_each_command_and_after_each_resumption(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    states = await record_states(tmp_path)
    assert states[-1].old_disks
    assert len(states[-1].operations) == 3
    monkeypatch.setattr("time.time_ns", lambda: 0)
    tracker, live = Tracker(list(WatchKind), clock=lambda: 0.0), Mirror()
    earlier: list[Snapshot] = []
    for index, state in enumerate(states):
        (snapshot,) = tracker.update(state, index, "n1")
        expected = fresh_rows(state)
        assert deliver(live, snapshot, snapshot.changes).rows == expected
        for old in earlier[::-3]:
            resumed = deliver(Mirror(), old, listing(old))
            changes = cursor.changes_since(old.state, snapshot)
            assert deliver(resumed, snapshot, changes).rows == expected
        earlier.append(snapshot)
