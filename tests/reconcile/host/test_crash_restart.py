"""The restart of crashed guests, with the state rules, the VM worker and a fake hypervisor."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.errors import Code
from blixard.model.ha import OnCrash
from blixard.model.replicated import commands as c
from blixard.model.replicated.crashes import RestartCrashedVm
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import Power, VmState
from blixard.reconcile.host import crash_restart_loop
from blixard.services.views.records import status
from blixard.state.vm import crashes
from tests.support.clusters.in_process_hosts import Hosts


@pytest.fixture
async def hosts(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Hosts]:
    monkeypatch.setattr(crashes, "DELAYS_SECONDS", (0, 0, 3600))
    monkeypatch.setattr(crash_restart_loop, "BLOCKED_POLL_SECONDS", 0.01)
    created = Hosts(tmp_path, count=1)
    await created.start()
    yield created
    await created.stop()


async def crash(hosts: Hosts, vm: VmRecord, *, until: VmState, restarts: int = 0) -> VmRecord:
    await hosts["n1"].backend.crash(vm.uuid)

    def is_done() -> bool:
        now = status(hosts.state.vms[vm.uuid], hosts.state)
        return (now.state, now.crash_restarts) == (until, restarts)

    await hosts.until(is_done)
    return hosts.state.vms[vm.uuid]


def request_power(hosts: Hosts, vm: VmRecord, power: Power) -> None:
    hosts.commit(c.ChangeVm(uuid=vm.uuid, expect_revision=vm.revision, spec=vm.spec, power=power))


async def test_delay_grows_and_a_power_request_replaces_the_restart(hosts: Hosts) -> None:
    vm = await hosts.vm(on_crash=OnCrash.RESTART)
    await crash(hosts, vm, until=VmState.RUNNING, restarts=1)
    await crash(hosts, vm, until=VmState.RUNNING, restarts=2)
    vm = await crash(hosts, vm, until=VmState.FAILED, restarts=2)
    assert "restarting 3600 s after the crash (attempt 3)" in status(vm, hosts.state).message
    request_power(hosts, vm, Power.RUNNING)
    late = RestartCrashedVm(uuid=vm.uuid, power_generation=vm.power_generation)
    assert hosts.log.propose(late, "n1").code is Code.CONFLICT
    await hosts.until(lambda: hosts.state.vms[vm.uuid].state is VmState.RUNNING)
    await crash(hosts, vm, until=VmState.RUNNING, restarts=3)


async def test_crash_is_not_recorded_by_default(hosts: Hosts) -> None:
    vm = await crash(hosts, await hosts.vm(), until=VmState.FAILED)
    assert vm.crash is UNSET


async def test_restart_waits_while_the_node_is_cordoned(hosts: Hosts) -> None:
    vm = await hosts.vm(on_crash=OnCrash.RESTART)
    hosts.commit(c.CordonNode(node="n1"))
    vm = await crash(hosts, vm, until=VmState.FAILED)
    assert "is waiting: node n1 is cordoned" in status(vm, hosts.state).message
    early = RestartCrashedVm(uuid=vm.uuid, power_generation=vm.power_generation)
    assert hosts.log.propose(early, "n1").code is Code.CONFLICT
    hosts.commit(c.UncordonNode(node="n1"))
    await hosts.until(lambda: hosts.state.vms[vm.uuid].state is VmState.RUNNING)


async def test_only_a_running_guest_or_a_restart_can_crash(hosts: Hosts) -> None:
    vm = await crash(
        hosts, await hosts.vm(on_crash=OnCrash.RESTART), until=VmState.RUNNING, restarts=1
    )
    assert vm.crash is not UNSET

    def streak(old: VmRecord, state: VmState, later_ms: int = 0) -> int | None:
        report = replace(old.report, state=state, power_generation=old.power_generation)
        new = crashes.with_crash_recorded(old, replace(old, report=report), 100 + later_ms)
        pending = crashes.pending_crash(new)
        return None if pending is None else pending.streak

    restarting = replace(vm, report=replace(vm.report, state=VmState.FAILED, power_generation=1))
    assert streak(vm, VmState.FAILED) == streak(restarting, VmState.FAILED) == 2
    assert streak(vm, VmState.FAILED, crashes.STABLE_MS) == 1
    assert streak(vm, VmState.STOPPED) is None
    assert streak(replace(vm, power=Power.PAUSED), VmState.FAILED) is None
    assert streak(replace(restarting, power_generation=9), VmState.FAILED) is None
