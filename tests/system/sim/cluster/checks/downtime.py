"""Checks that highly available guests run again within two minutes."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager

from blixard.model.ha import HaMode
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import VmState
from blixard.scheduler.faults import should_run
from blixard.state.activities.vm_activities import activities
from tests.system.sim.cluster.checks.waiting import eventually
from tests.system.sim.cluster.world import World

DOWNTIME_SECONDS_MAX = 120
_RULE = "a highly available guest is down for too long"


@contextmanager
def limited_downtime(world: World) -> Iterator[None]:
    """Watch the armed guests that are running now, during faults that are confined to one host."""
    vms = world.state.vms.values()
    ran_at = {vm.uuid: world.elapsed for vm in vms if vm.is_armed and _executes(world, vm)}

    def overdue(seconds: float) -> Iterator[str]:
        for vm in filter(None, map(world.state.vms.get, ran_at)):
            if _executes(world, vm) or not _must_run(world, vm):
                ran_at[vm.uuid] = world.elapsed
            elif world.elapsed - ran_at[vm.uuid] >= seconds:
                yield _describe(vm)

    async def watch() -> None:
        while not (found := list(overdue(DOWNTIME_SECONDS_MAX))):
            await asyncio.sleep(1)
        world.fail(_RULE, "; ".join(found))

    watcher = world.loop.create_task(watch())
    try:
        yield
        eventually(world, _RULE, lambda: overdue(0), DOWNTIME_SECONDS_MAX)
    finally:
        watcher.cancel()


def check_guests_return(world: World) -> None:
    """Once all faults have ended, wait for each guest that has no fault or work of its own."""

    def stopped() -> Iterator[str]:
        for vm in world.state.vms.values():
            has_own_fault = vm.state is VmState.FAILED and not (vm.crash and vm.crash.fenced)
            if (
                has_own_fault
                or activities(world.state, vm)
                or vm.uuid in world.data.losses.destroyed
            ):
                continue
            if _must_run(world, vm) and not _executes(world, vm):
                yield _describe(vm)

    eventually(world, _RULE, stopped, DOWNTIME_SECONDS_MAX)


def _must_run(world: World, vm: VmRecord) -> bool:
    """A cordoned node starts no guest."""
    state = world.state
    return vm.spec.ha is HaMode.RESTART and should_run(state, vm) and vm.node not in state.cordons


def _executes(world: World, vm: VmRecord) -> bool:
    return any(host.domains.is_executing(vm.uuid) for host in world.hosts.values())


def _describe(vm: VmRecord) -> str:
    return f"{vm.name} is {vm.state} on {vm.node}: {vm.report.message}"
