"""A node reports the routine updates of its replicas in batches."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from blixard.aiokit.tasks import cancel_and_wait, spawn
from blixard.hypervisor.fake import content
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import Outcome
from blixard.model.standby import (
    AdvanceReplicas,
    LoseStandby,
    Protect,
    ReplicaAdvance,
    ReportStandbys,
)
from blixard.reconcile.replication import plan, report_batch, source_loop
from tests.support.clusters.ha_model import HaCluster
from tests.support.clusters.in_process_hosts import Hosts


@pytest.fixture
def cluster() -> HaCluster:
    cluster = HaCluster()
    for name in ("web", "db", "mail"):
        cluster.add_vm(name)
    return cluster


def advances(cluster: HaCluster, name: str, **more: Any) -> list[ReplicaAdvance]:
    vm = cluster.vm(name)
    return plan.as_advances(vm, [replace(vm.kept_standbys[0], checkpoint="new", **more)])


def checkpoint(cluster: HaCluster, name: str) -> str:
    return cluster.vm(name).kept_standbys[0].checkpoint


@pytest.mark.parametrize("field", ["error", "at_rest", "node", "full_read_reason"])
def test_other_changes_do_not_wait(cluster: HaCluster, field: str) -> None:
    assert advances(cluster, "web", taken_at_ms=1, size_bytes=1)
    assert not advances(cluster, "web", **{field: "changed"})


@pytest.mark.parametrize(("max_loss", "lag", "seconds"), [(0, 60, 20), (80, 60, 5), (0, 151, 0)])
def test_wait_leaves_the_replica_within_max_loss(
    cluster: HaCluster, max_loss: int, lag: int, seconds: int
) -> None:
    vm = replace(cluster.vm(), spec=replace(cluster.vm().spec, max_loss_seconds=max_loss))
    assert plan.batch_seconds(vm, cluster.now_ms + lag * 1000) == seconds


def test_outdated_entries_are_skipped(cluster: HaCluster) -> None:
    (web,), (db,), (mail,) = (advances(cluster, name) for name in ("web", "db", "mail"))
    cluster.commit(LoseStandby(uuid="db", node="n2", checkpoint="c", error="gone"), "n2")
    cluster.commit(AdvanceReplicas(advances=(web,)), "n3")
    outdated = (
        db,
        replace(db, old_checkpoint=""),
        replace(web, old_checkpoint="earlier"),
        replace(web, epoch=1),
        replace(web, node="n3"),
        replace(web, uuid="deleted"),
    )
    cluster.commit(AdvanceReplicas(advances=(*outdated, mail)), "n1")
    assert [checkpoint(cluster, name) for name in ("web", "db", "mail")] == ["c", "", "new"]


async def test_batch_is_due_with_its_first_entry_and_is_retried(
    cluster: HaCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(plan, "RETRY_SECONDS", (0,))
    monkeypatch.setattr(report_batch, "ADVANCES_MAX", 2)
    sizes: asyncio.Queue[int] = asyncio.Queue()
    errors: list[BaseException] = [BlixardError(Code.UNAVAILABLE, "no leader")]

    async def propose(body: Any) -> Outcome:
        sizes.put_nowait(len(body.advances))
        if errors:
            raise errors.pop()
        return cluster.propose(body, "n1")

    batch = report_batch.ReportBatch(propose)
    task = spawn(batch.run(), name="batch", on_failure=errors.append)
    for name, seconds in (("web", 3600), ("db", 0.01), ("mail", 3600)):
        batch.add(advances(cluster, name), seconds)
    assert [await sizes.get() for _ in range(3)] == [2, 2, 1]
    assert {checkpoint(cluster, name) for name in cluster.state.vms} == {"new"}
    await cancel_and_wait(task)


async def test_periodic_updates_use_batches(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(source_loop, "BATCH_VMS_MIN", 1)
    (tmp_path / "tiny").write_bytes(b"i" * 512)
    hosts = Hosts(tmp_path)
    await hosts.start()
    try:
        uuid = (await hosts.vm(protect=Protect(copies=1, every_seconds=1))).uuid
        await hosts.until(lambda: hosts.state.vms[uuid].has_copy)
        propose, proposed = hosts.log.propose, list[type]()

        def record(body: c.Body, *arguments: Any, **options: Any) -> Outcome:
            proposed.append(type(body))
            return propose(body, *arguments, **options)

        monkeypatch.setattr(hosts.log, "propose", record)
        first = hosts.state.vms[uuid].standbys
        await hosts.until(lambda: hosts.state.vms[uuid].standbys != first)
        assert (AdvanceReplicas in proposed, ReportStandbys in proposed) == (True, False)
        proposed.clear()
        content.write(hosts["n1"].layout.vm(uuid).disk, 0, b"last")
        await hosts["n1"].source_loop.send_last_changes(uuid)
        assert ReportStandbys in proposed, "the last changes before a stop wait for no batch"
    finally:
        await hosts.stop()
