"""A VM whose shared disk another host has locked, and a guest whose locks were revoked."""

from __future__ import annotations

from pathlib import Path
from unittest.mock import AsyncMock

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from blixard.hypervisor.fake.backend import FakeBackend
from blixard.hypervisor.host.locks import QEMU_WRITE_LOCK, ReadLock
from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.ha import HaMode, LeaseState
from blixard.model.pool import PoolFencing
from blixard.model.replicated import commands as c
from blixard.model.replicated.ha import LeaseRecord
from blixard.model.vm import Power, PowerAction, VmSpec, VmState
from blixard.scheduler.ha.failover_time import FailoverTime, expected_failover_time
from blixard.scheduler.replication.failover import plan_failover
from blixard.state.pools.failover import ha_warnings
from blixard.state.pools.locks import reset_wait_message
from tests.reconcile.pools.test_fencing import remount
from tests.reconcile.pools.test_hosts import fail_over, hosts, root_file
from tests.support.clusters.in_process_hosts import Hosts
from tests.support.storage.pools import NFS3, NFS4
from tests.support.waiting import until

__all__ = ["hosts"]

LEASE = LeaseRecord(node="n1", renewed_at_ms=0, lease_ms=30_000, guard=True, watchdog_ms=15_000)


async def wait_running(hosts: Hosts, uuid: str, after: PowerAction | None = None) -> None:
    await until(
        lambda: hosts.state.vms[uuid],
        f"the guest runs after {after}",
        holds=lambda vm: vm.settled and vm.state is VmState.RUNNING and after in {None, vm.action},
    )


async def fail_io(hosts: Hosts, uuid: str) -> None:
    backend = hosts["n1"].backend
    assert isinstance(backend, FakeBackend)
    await backend.fail_disk_read(uuid)


async def test_a_failover_waits_for_the_lock_of_the_dead_host(
    hosts: Hosts, monkeypatch: pytest.MonkeyPatch
) -> None:
    await remount(hosts, monkeypatch, NFS4, PoolFencing.SAFE)
    vm = await hosts.vm(pool="nas")
    lock = ReadLock(root_file(hosts, vm.uuid), QEMU_WRITE_LOCK)
    try:
        await hosts["n1"].stop()
        hosts.commit(c.NoteSilence(node="n1", silent=True), "n2")
        plan = plan_failover(hosts.state, vm, node="n2", host_is_off=True, force=True)
        assert "powered off or reset" in plan.summary.notes[0]
        hosts.commit(plan.body)
        await until(lambda: "lease time" in hosts.state.vms[vm.uuid].report.message, "the VM waits")
        assert await hosts["n2"].backend.observe(vm.uuid) is None
    finally:
        lock.release()
    await wait_running(hosts, vm.uuid)
    assert not hosts.state.vms[vm.uuid].report.message


async def test_a_start_that_meets_a_lock_is_retried_without_backoff(
    hosts: Hosts, monkeypatch: pytest.MonkeyPatch
) -> None:
    vm = await hosts.vm(pool="nas", on=False)
    monkeypatch.setattr("blixard.reconcile.vm.worker.RETRY_SECONDS", (3600.0,))
    monkeypatch.setattr("blixard.reconcile.vm.admission.require_released", lock_test := AsyncMock())
    messages: list[str] = []

    def fail_twice(call: str, uuid: str) -> BlixardError | None:
        if call != "start" or len(messages) == 2:
            return None
        messages.append(hosts.state.vms[uuid].report.message)
        return BlixardError(Code.UNAVAILABLE, "injected", reason=Reason.DISK_LOCKED)

    hosts["n1"].faults.failure = fail_twice
    hosts.commit(
        c.ChangeVm(uuid=vm.uuid, expect_revision=vm.revision, spec=vm.spec, power=Power.RUNNING)
    )
    await wait_running(hosts, vm.uuid)
    assert "another host or process has locked" in messages[1]
    assert lock_test.await_count == 2, "only the retries look for the lock before they start QEMU"


async def test_a_manual_failover_of_an_armed_vm_waits_for_the_watchdog(
    hosts: Hosts, monkeypatch: pytest.MonkeyPatch
) -> None:
    await remount(hosts, monkeypatch, NFS4, PoolFencing.SAFE)
    vm = await hosts.vm(pool="nas")
    await hosts["n1"].stop()
    await fail_over(hosts, vm.uuid, "n2")
    armed = replace(hosts.state.vms[vm.uuid], armed_epoch=vm.permit_epoch)
    state = replace(hosts.state, leases=hosts.state.leases.insert("n1", LEASE))
    assert "watchdog of node n1" in reset_wait_message(state, armed, 49_999, 5_000)
    assert not reset_wait_message(state, armed, 50_000, 5_000)
    assert not reset_wait_message(state, replace(armed, armed_epoch=UNSET), 0, 5_000)
    expired = state.leases.insert("n1", replace(LEASE, state=LeaseState.EXPIRED))
    assert not reset_wait_message(replace(state, leases=expired), armed, 0, 5_000)


async def test_the_expected_time_includes_the_wait_for_the_locks(
    hosts: Hosts, monkeypatch: pytest.MonkeyPatch
) -> None:
    vm = await hosts.vm(pool="nas")

    def expected() -> FailoverTime:
        state = replace(hosts.state, leases=hosts.state.leases.insert("n1", LEASE))
        return expected_failover_time(state, vm, "n2")

    assert expected() == (52, "")
    await remount(hosts, monkeypatch, NFS4, PoolFencing.SAFE)
    assert expected().seconds == 92
    assert "lease time" in expected().delay_reason


async def test_high_availability_on_nfs_comes_with_a_warning(
    hosts: Hosts, monkeypatch: pytest.MonkeyPatch
) -> None:
    spec = VmSpec(pool="nas", ha=HaMode.RESTART)
    assert not ha_warnings(hosts.state, spec, "n1")
    await remount(hosts, monkeypatch, NFS4, PoolFencing.SAFE)
    assert "watchdog resets" in ha_warnings(hosts.state, spec, "n1")[0]
    assert not ha_warnings(hosts.state, VmSpec(pool="nas"), "n1")
    await remount(hosts, monkeypatch, NFS3, PoolFencing.UNSAFE)
    assert "vers=4.2" in ha_warnings(hosts.state, spec, "n1")[0]


async def test_a_vm_is_unexamined_while_its_pool_is_away(hosts: Hosts, tmp_path: Path) -> None:
    vm = await hosts.vm(pool="nas", on=False)
    (tmp_path / "nas").rename(tmp_path / "unmounted")
    hosts.commit(
        c.ChangeVm(uuid=vm.uuid, expect_revision=vm.revision, spec=vm.spec, power=Power.RUNNING)
    )
    await until(lambda: hosts.state.vms[vm.uuid].unexamined, "the outage is reported")
    (tmp_path / "unmounted").rename(tmp_path / "nas")
    await until(lambda: not hosts.state.vms[vm.uuid].unexamined, "the disks are examined")


async def test_a_paused_guest_resumes_when_its_pool_is_back(hosts: Hosts, tmp_path: Path) -> None:
    vm = await hosts.vm(pool="nas", ha=HaMode.RESTART)
    (tmp_path / "nas").rename(tmp_path / "unmounted")
    await fail_io(hosts, vm.uuid)
    await until(
        lambda: "I/O error" in hosts.state.vms[vm.uuid].report.message, "the pause is reported"
    )
    await until(lambda: hosts.state.pools["nas"].reports["n1"].problem, "the outage is reported")
    assert hosts.state.vms[vm.uuid].power_generation == vm.power_generation
    (tmp_path / "unmounted").rename(tmp_path / "nas")
    await wait_running(hosts, vm.uuid, PowerAction.RESUME)


async def test_only_a_highly_available_guest_is_restarted_and_only_once(
    hosts: Hosts, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("blixard.reconcile.vm.lost_locks.STABLE_SECONDS", 3600.0)
    plain = await hosts.vm("plain", pool="nas")
    first, second = [await hosts.vm(name, pool="nas", ha=HaMode.RESTART) for name in ("a", "b")]

    async def revoke_locks(uuid: str) -> None:
        await fail_io(hosts, uuid)
        await wait_running(hosts, uuid, PowerAction.RESUME)
        await fail_io(hosts, uuid)

    await revoke_locks(first.uuid)
    await wait_running(hosts, first.uuid, PowerAction.RESTART)
    for vm in (plain, first, second):
        await revoke_locks(vm.uuid)
    await wait_running(hosts, second.uuid, PowerAction.RESTART)  # The others were considered too.
    for vm in (plain, first):
        assert f"vm restart {vm.name}' (add --force" in hosts.state.vms[vm.uuid].report.message
