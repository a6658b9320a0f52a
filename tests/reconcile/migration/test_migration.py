"""VMs that move between hosts with fake hypervisors: at most one copy runs, and none is lost."""

from __future__ import annotations

import os
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from blixard.hypervisor.contract.backend import DomainState
from blixard.hypervisor.contract.migration import MigrationLimits
from blixard.hypervisor.host import migration_sockets
from blixard.model.command import ChangeVm
from blixard.model.errors import BlixardError, Code
from blixard.model.operation import MigrationWay, OperationState
from blixard.reconcile.migration.ports import decode_offer
from blixard.scheduler.migration.plan import MigrationRequest, plan_migration
from tests.support.clusters.in_process_hosts import Hosts


@pytest.fixture
async def hosts(tmp_path: Path) -> AsyncIterator[Hosts]:
    hosts = Hosts(tmp_path)
    await hosts.start()
    yield hosts
    await hosts.stop()


async def test_a_guest_moves_and_nothing_of_it_stays(hosts: Hosts) -> None:
    vm = await hosts.vm()
    one = await hosts.wait_finished(hosts.migrate("web1", "n2"))
    assert one.state is OperationState.COMPLETED, one
    moved = hosts.state.vms[vm.uuid]
    assert (moved.node, moved.epoch) == ("n2", 1)
    assert await hosts.running(vm.uuid) == ["n2"]
    assert (hosts["n1"].permits.epochs, hosts["n2"].permits.epochs) == ({}, {vm.uuid: 1})
    assert [one.name for one in (hosts["n2"].root / "permits").iterdir()] == [vm.uuid]
    assert not hosts["n1"].layout.vm(vm.uuid).directory.exists()
    assert await hosts["n1"].domain_state(vm.uuid) is None
    assert await hosts["n2"].domain_state(vm.uuid) is DomainState.RUNNING


async def test_a_guest_moves_to_a_node_where_a_renamed_vm_has_its_domain_name(hosts: Hosts) -> None:
    renamed = await hosts.vm("web1", node="n2")
    hosts.commit(
        ChangeVm(
            uuid=renamed.uuid, expect_revision=renamed.revision, spec=renamed.spec, new_name="old"
        )
    )
    vm = await hosts.vm("new")
    hosts.commit(ChangeVm(uuid=vm.uuid, expect_revision=vm.revision, spec=vm.spec, new_name="web1"))
    operation = await hosts.wait_finished(hosts.migrate("web1", "n2"))
    assert operation.state is OperationState.COMPLETED, operation
    names = {seen.name for seen in await hosts["n2"].backend.observe_all()}
    assert names == {"web1", f"web1.{vm.uuid[:8]}"}


async def test_both_ends_get_ready_while_the_target_prepares(hosts: Hosts) -> None:
    await hosts.vm()
    await hosts.wait_finished(hosts.migrate("web1", "n2"))
    assert [hosts[name].tunnels.ready for name in ("n1", "n2", "n3")] == [1, 1, 0]


async def test_sockets_that_a_killed_daemon_has_left_are_removed(
    hosts: Hosts, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(migration_sockets, "ROOT", tmp_path)
    await hosts.vm()
    key = hosts.migrate("web1", "n2")
    left = Path(migration_sockets.socket_paths("web1", key).control)
    left.parent.mkdir()
    left.touch()
    await hosts.wait_finished(key)
    assert not left.parent.exists()


async def test_nothing_moves_before_every_member_knows_how(hosts: Hosts) -> None:
    """What is missing is a version, not what its nodes have not said yet."""
    await hosts.vm()
    silent = {name: replace(node, offer=UNSET) for name, node in hosts.state.nodes.items()}
    state = replace(hosts.state, level=8, nodes=silent)
    with pytest.raises(BlixardError, match="install this version on each of them"):
        plan_migration(state, MigrationRequest(vm="web1", target="n2"))


async def test_a_vm_that_is_off_moves_as_it_is(hosts: Hosts) -> None:
    vm = await hosts.vm(on=False)
    one = await hosts.wait_finished(hosts.migrate("web1", "n3"))
    assert (one.state, one.way) == (OperationState.COMPLETED, MigrationWay.OFFLINE), one
    assert hosts.state.vms[vm.uuid].node == "n3"
    assert await hosts.domain_states(vm.uuid) == {"n3": DomainState.STOPPED}


async def test_a_guest_is_shut_down_for_its_move_where_that_is_wanted(hosts: Hosts) -> None:
    vm = await hosts.vm()
    one = await hosts.wait_finished(hosts.migrate("web1", "n2", offline=True))
    assert (one.state, one.way) == (OperationState.COMPLETED, MigrationWay.RESTART), one
    assert await hosts.domain_states(vm.uuid) == {"n2": DomainState.RUNNING}


async def test_a_guest_that_does_not_shut_down_stays(hosts: Hosts) -> None:
    await hosts["n1"].stop()
    hosts["n1"].timeout_seconds = 0
    await hosts["n1"].start()
    vm = await hosts.vm()
    hosts["n1"].faults.ignores_power_button = lambda uuid: True
    one = await hosts.wait_finished(hosts.migrate("web1", "n2", offline=True))
    assert one.state is OperationState.FAILED
    assert "has not shut down within 0 s" in one.message
    assert await hosts.domain_states(vm.uuid) == {"n1": DomainState.RUNNING}


async def test_no_more_vms_move_at_a_time_than_the_cluster_is_to_bear(hosts: Hosts) -> None:
    for host in hosts.by_name.values():
        await host.stop()
        host.cluster_concurrency = 1
        await host.start()
    vms = [await hosts.vm(f"web{number}") for number in range(4)]
    keys = [hosts.migrate(vm.name, "n2" if number % 2 else "n3") for number, vm in enumerate(vms)]
    most = 0

    def moving() -> int:
        waiting = OperationState.PREPARING
        return sum(
            not one.ended and one.state is not waiting for one in hosts.state.operations.values()
        )

    async for _ in hosts.log.applied.watch():
        most = max(most, moving())
        if all(hosts.state.operations[key].ended for key in keys):
            break
    assert {hosts.state.operations[key].state for key in keys} == {OperationState.COMPLETED}
    assert most == 1


async def test_what_holds_up_a_guest_that_has_arrived_is_said(
    hosts: Hosts, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("blixard.reconcile.migration.loop.RETRY_SECONDS", (0.0,))
    vm = await hosts.vm()
    no_memory = BlixardError(Code.RESOURCE_EXHAUSTED, "cannot allocate memory")
    hosts["n2"].faults.failure = lambda call, uuid: no_memory if call == "start" else None
    key = hosts.migrate("web1", "n2")
    await hosts.until(lambda: "cannot allocate memory" in hosts.state.operations[key].message)
    assert hosts.state.operations[key].state is OperationState.COMPLETING
    assert hosts["n1"].layout.vm(vm.uuid).directory.exists()
    hosts["n2"].faults.failure = lambda call, uuid: None
    assert (await hosts.wait_finished(key)).state is OperationState.COMPLETED
    assert await hosts.domain_states(vm.uuid) == {"n2": DomainState.RUNNING}


@pytest.mark.parametrize("went_on", [False, True])
async def test_a_source_that_lost_its_power_keeps_only_what_is_newer(
    hosts: Hosts, *, went_on: bool
) -> None:
    """The target had the guest whole, and the source did not hear so."""
    vm = await hosts.vm()
    source = hosts["n1"]
    await source.migration_loop.close()
    key = hosts.migrate("web1", "n2")
    await hosts.until(lambda: hosts.state.operations[key].state is OperationState.TRANSFERRING)
    offer = decode_offer(await hosts["n2"].migration_loop.admit(hosts.state.operations[key]))
    lost = BlixardError(Code.UNAVAILABLE, "no power")
    source.faults.failure = lambda call, _: lost if call == "send:answered" else None
    source.faults.state_after_failed_migration = lambda _: DomainState.FAILED
    with pytest.raises(BlixardError, match="no power"):
        await source.backend.send(
            vm.uuid,
            offer.berth,
            offer.sockets,
            limits=MigrationLimits(),
            on_progress=lambda _: None,
        )
    source.faults.failure = lambda call, _: None
    hosts["n2"].migration_loop.on_domain_event(vm.uuid)
    await hosts.until(lambda: hosts.state.operations[key].arrived is True)
    if not went_on:  # the state's clock is at the beginning of all time
        os.utime(source.layout.vm(vm.uuid).disk, (0, 0))
    await source.stop()
    await source.start()
    one = await hosts.wait_finished(key)
    wanted = (OperationState.FAILED, "n1") if went_on else (OperationState.COMPLETED, "n2")
    assert (one.state, *await hosts.running(vm.uuid)) == wanted
