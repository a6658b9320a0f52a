"""The lock test between in-process hosts, with real locks, and the verdict's effect on arming."""

from __future__ import annotations

import errno
from pathlib import Path

import pytest
from msgspec.structs import replace

from blixard.hypervisor.host import locks
from blixard.model.ha import HaMode
from blixard.model.pool import PoolFencing, PoolMount
from blixard.model.replicated import commands as c
from blixard.model.replicated.pools import PutPool, ReportPool
from blixard.state.pools import fencing
from blixard.state.pools.failover import arming_blocker, fencing_blocker
from tests.reconcile.pools.test_hosts import IDS, fail_over, hosts
from tests.support.clusters.in_process_hosts import Hosts
from tests.support.storage.pools import NFS3, NFS4
from tests.support.waiting import until

__all__ = ["hosts"]


async def remount(
    hosts: Hosts, monkeypatch: pytest.MonkeyPatch, mount: PoolMount, expected: PoolFencing
) -> None:
    """Make every node find `mount`, and wait for the verdict."""
    monkeypatch.setattr("blixard.reconcile.pools.access.read_mount", lambda path: mount)
    await wait_for_verdict(hosts, mount, expected)


async def wait_for_verdict(hosts: Hosts, mount: PoolMount, expected: PoolFencing) -> None:
    def is_reached() -> bool:
        pool = hosts.state.pools["nas"]
        return not fencing.is_test_pending(hosts.state, pool) and all(
            (fencing.mount_of(pool, node), fencing.verdict(pool, node).fencing) == (mount, expected)
            for node in pool.verified
        )

    await until(is_reached, lambda: f"{expected} in {hosts.state.pools['nas']}")


def open_files(directory: Path) -> list[Path]:
    """Return the descriptors with which any process has a lock file below `directory` open."""
    descriptors = []
    for process in Path("/proc").glob("[0-9]*"):
        try:
            descriptors += [link.readlink() for link in (process / "fd").iterdir()]
        except OSError:
            continue
    return [
        path for path in descriptors if path.is_relative_to(directory) and path.suffix == ".lock"
    ]


async def test_a_pool_on_one_kernel_is_safe_and_keeps_no_file_open(
    hosts: Hosts, tmp_path: Path
) -> None:
    vm = await hosts.vm(pool="nas", ha=HaMode.RESTART)
    assert not arming_blocker(hosts.state, vm)
    assert fencing.verdict(hosts.state.pools["fast"], "n1").fencing is PoolFencing.NONE
    await until(lambda: not open_files(tmp_path / "nas"), "the locks are released")


async def test_a_vm_on_nfs_3_runs_unarmed_and_can_be_recovered(
    hosts: Hosts, monkeypatch: pytest.MonkeyPatch
) -> None:
    vm = await hosts.vm(pool="nas", ha=HaMode.RESTART)
    await remount(hosts, monkeypatch, NFS3, PoolFencing.UNSAFE)
    assert "vers=4.2" in arming_blocker(hosts.state, vm)
    assert await hosts.running(vm.uuid) == ["n1"]

    await remount(hosts, monkeypatch, NFS4, PoolFencing.SAFE)
    assert not arming_blocker(hosts.state, vm)

    await remount(hosts, monkeypatch, NFS3, PoolFencing.UNSAFE)
    await hosts["n1"].stop()
    await fail_over(hosts, vm.uuid, "n2")


async def test_invisible_locks_prevent_arming_until_the_server_is_repaired(
    hosts: Hosts, monkeypatch: pytest.MonkeyPatch
) -> None:
    vm = await hosts.vm(pool="nas", ha=HaMode.RESTART)
    with monkeypatch.context() as faulty_server:
        faulty_server.setattr(locks, "is_locked", lambda paths, offset: False)
        await remount(hosts, monkeypatch, NFS4, PoolFencing.UNSAFE)
        assert "n2 does not see the file locks of node n1" in arming_blocker(hosts.state, vm)
    monkeypatch.setattr("blixard.reconcile.pools.lock_tester.RETEST_SECONDS", 0.0)
    pool = hosts.state.pools["nas"]
    hosts.commit(PutPool(spec=pool.spec, id=pool.id, expect_revision=pool.revision))  # Wakes all.
    await wait_for_verdict(hosts, NFS4, PoolFencing.SAFE)


async def test_a_file_system_that_refuses_locks_is_unsafe(
    hosts: Hosts, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(*arguments: object) -> None:
        raise OSError(errno.ENOLCK, "No locks available")

    monkeypatch.setattr(locks.ReadLock, "__init__", refuse)
    await remount(hosts, monkeypatch, NFS4, PoolFencing.UNSAFE)


async def test_a_restarted_node_takes_over_from_a_dead_node_without_querying_its_lock(
    hosts: Hosts,
) -> None:
    vm = await hosts.vm(pool="nas", ha=HaMode.RESTART)
    await hosts["n1"].stop()
    await hosts["n2"].stop()
    hosts.commit(c.NoteSilence(node="n1", silent=True), "n3")
    pool = hosts.state.pools["nas"]
    dead, before = pool.reports["n1"], fencing.report_of(pool, "n2")
    assert dead.fencing
    assert before
    in_test = replace(dead, fencing=replace(dead.fencing, challenge=7))
    hosts.commit(ReportPool(name="nas", id=IDS["nas"], report=in_test), "n1")

    await hosts["n2"].start()
    after = await until(
        lambda: fencing.report_of(hosts.state.pools["nas"], "n2"),
        "n2 has repeated its test",
        holds=lambda report: report.results["n3"] != before.results["n3"],
    )
    assert "n1" not in after.answers
    assert not fencing_blocker(hosts.state, vm, "n2")


async def test_the_results_outlast_a_lost_mount(hosts: Hosts, tmp_path: Path) -> None:
    vm = await hosts.vm(pool="nas", ha=HaMode.RESTART)
    (tmp_path / "nas").rename(tmp_path / "unmounted")
    await until(lambda: hosts.state.pools["nas"].reports["n1"].problem, "the problem is reported")
    assert not fencing_blocker(hosts.state, vm, "n2")
