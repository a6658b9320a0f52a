"""Storage pools on several in-process hosts: verification, migration, failover and moves."""

from __future__ import annotations

import asyncio
import shutil
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from blixard.hypervisor.contract.backend import DomainState
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.ha import HaMode
from blixard.model.network import NetworkSpec
from blixard.model.operation import OperationState
from blixard.model.placement import RoomRecord
from blixard.model.pool import PoolReport, PoolSpec
from blixard.model.replicated import commands as c
from blixard.model.replicated.networks import PutNetwork
from blixard.model.replicated.pools import DropPool, PutPool, ReportPool
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import DesiredState, DiskSpec, NicSpec, Power, VmSpec, VmState
from blixard.model.vm_recovery import DeleteOldDisk, RecoverVm
from blixard.model.volume import MIB, VolumeRecord
from blixard.reconcile.pools.paths import DiskPaths
from blixard.scheduler.drain.batch import BatchOptions, VmMeasurement
from blixard.scheduler.drain.drain import plan_drain
from blixard.scheduler.ha.coverage import drain_warnings
from blixard.scheduler.migration.plan import MigrationRequest
from blixard.scheduler.plan import plan_vm
from blixard.scheduler.vm.disks import plan_volume
from blixard.scheduler.vm.update import DesiredVm
from blixard.services.migration.operations import _plan_with_disk_space
from blixard.state import failover
from blixard.state.cluster import ClusterState
from blixard.state.nodes import removal
from blixard.state.pools import disks
from blixard.state.pools.failover import arming_blocker
from blixard.state.pools.fencing import is_test_pending
from blixard.state.tables import vms as vm_table
from tests.support.clusters.in_process_hosts import Hosts

DATA = b"written by the guest"
IDS = {"nas": "a" * 16, "fast": "b" * 16}


@pytest.fixture
async def hosts(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Hosts]:
    """Three hosts with the shared pool `nas` and the local pool `fast`."""
    monkeypatch.setattr("blixard.reconcile.host.pool_loop.INTERVAL_SECONDS", 0.05)
    monkeypatch.setattr("blixard.reconcile.vm.disk_moves.WAIT_SECONDS", 0.05)
    monkeypatch.setattr("blixard.hypervisor.host.pools.supports_direct_io", lambda path: True)
    monkeypatch.setattr("blixard.reconcile.vm.lost_locks.POLL_SECONDS", 0.05)
    monkeypatch.setattr("blixard.reconcile.vm.disk_locks.RETRY_SECONDS", 0.05)
    hosts = Hosts(tmp_path)
    await hosts.start()
    for name, pool_id in IDS.items():
        (tmp_path / name).mkdir()
        path = str(tmp_path / name)
        spec = PoolSpec(name=name, path=path, shared=name == "nas", plain_directory=True)
        hosts.commit(PutPool(spec=spec, id=pool_id))
    await hosts.until(lambda: all(len(pool.verified) == 3 for pool in hosts.state.pools.values()))
    await hosts.until(lambda: not is_test_pending(hosts.state, hosts.state.pools["nas"]))
    yield hosts
    await hosts.stop()


def root_file(hosts: Hosts, uuid: str) -> Path:
    vm = hosts.state.vms[uuid]
    return DiskPaths(hosts.state, vm.node, hosts[vm.node].layout).files(vm).disk


def disk_files(root: Path) -> list[Path]:
    return sorted(root.rglob("root.qcow2"))


async def vm_with_data(hosts: Hosts, pool: str, *, on: bool = True) -> VmRecord:
    vm = await hosts.vm(pool=pool, on=on)
    with root_file(hosts, vm.uuid).open("ab") as file:
        file.write(DATA)
    return vm


def request_pool(hosts: Hosts, uuid: str, pool: str) -> None:
    vm = hosts.state.vms[uuid]
    spec = replace(vm.spec, pool=pool)
    hosts.commit(c.ChangeVm(uuid=uuid, expect_revision=vm.revision, spec=spec))


async def wait_moved(hosts: Hosts, uuid: str, pool: str) -> None:
    def is_done() -> bool:
        vm = hosts.state.vms[uuid]
        return (vm.location.pool, vm.location.obsolete, vm.settled) == (pool, None, True)

    await hosts.until(is_done)


async def fail_over(hosts: Hosts, uuid: str, node: str) -> None:
    """Fail a VM over from its stopped host, and wait until the guest runs."""
    vm = hosts.state.vms[uuid]
    hosts.commit(c.NoteSilence(node=vm.node, silent=True), node)
    hosts.commit(RecoverVm(uuid=uuid, expect_revision=vm.revision, node=node, host_is_off=True))
    await hosts.until(lambda: hosts.state.vms[uuid].report.state is VmState.RUNNING)


async def test_a_node_with_another_file_system_is_not_verified(hosts: Hosts) -> None:
    await hosts["n3"].stop()
    spec = hosts.state.pools["nas"].spec
    for revision, nodes in enumerate((("n1", "n2"), ()), 1):
        hosts.commit(
            PutPool(spec=replace(spec, nodes=nodes), id=IDS["nas"], expect_revision=revision)
        )
    report = PoolReport(token="written-elsewhere")
    hosts.commit(ReportPool(name="nas", id=IDS["nas"], report=report), "n3")
    vm = await hosts.vm(pool="nas")
    with pytest.raises(BlixardError, match="mount the same export"):
        hosts.migrate(vm.name, "n3")

    await hosts["n3"].start()  # The node misses its token, and writes a new one.
    await hosts.until(lambda: "n3" in hosts.state.pools["nas"].verified)


@pytest.mark.parametrize("live", [True, False])
@pytest.mark.parametrize("pool", IDS)
async def test_a_migration_leaves_one_disk(
    hosts: Hosts, tmp_path: Path, pool: str, live: bool
) -> None:
    vm = await vm_with_data(hosts, pool, on=live)
    before = root_file(hosts, vm.uuid)
    inode = before.stat().st_ino
    operation = await hosts.wait_finished(hosts.migrate(vm.name, "n2"))
    assert operation.state is OperationState.COMPLETED, operation.message
    after = root_file(hosts, vm.uuid)
    assert disk_files(tmp_path) == [after]
    assert after.read_bytes().endswith(DATA)
    if pool == "nas":
        assert (after, after.stat().st_ino) == (before, inode), "the disk was not copied"


async def test_a_failed_migration_keeps_the_shared_disk(hosts: Hosts) -> None:
    vm = await vm_with_data(hosts, "nas")
    failure = BlixardError(Code.FAILED_PRECONDITION, "injected")
    hosts["n1"].faults.failure = lambda call, _: failure if call.startswith("send") else None
    operation = await hosts.wait_finished(hosts.migrate(vm.name, "n2"))
    assert operation.state is OperationState.FAILED
    assert await hosts.domain_states(vm.uuid) == {"n1": DomainState.RUNNING}
    assert root_file(hosts, vm.uuid).read_bytes().endswith(DATA)


async def test_the_old_node_never_deletes_the_disk_after_a_failover(hosts: Hosts) -> None:
    vm = await vm_with_data(hosts, "nas")
    await hosts["n1"].stop()
    await fail_over(hosts, vm.uuid, "n2")
    await hosts["n1"].start()
    hosts.commit(c.NoteSilence(node="n1", silent=False), "n2")
    await hosts.until(lambda: not any(old.awaited for old in hosts.state.old_disks.values()))
    assert await hosts.domain_states(vm.uuid) == {"n2": DomainState.RUNNING}
    assert root_file(hosts, vm.uuid).read_bytes().endswith(DATA)


async def test_a_failover_needs_a_fenced_host(hosts: Hosts) -> None:
    vm = await hosts.vm(pool="nas")
    command = RecoverVm(uuid=vm.uuid, expect_revision=vm.revision, node="n2")
    outcome = hosts.log.propose(command, "n1")
    assert outcome.code is Code.FAILED_PRECONDITION
    assert "could still write" in outcome.message


async def test_a_shared_vm_survives_the_removal_of_its_node(hosts: Hosts) -> None:
    shared, local = await hosts.vm("shared", pool="nas"), await hosts.vm("local", pool="fast")
    state = removal.without_node(hosts.state, "n1")
    assert local.uuid not in state.vms
    survivor = state.vms[shared.uuid]
    assert survivor.node != "n1"
    assert survivor.power is Power.STOPPED, "the removed host may still run the guest"
    assert state.pools["nas"].verified == ("n2", "n3")


@pytest.mark.parametrize("on", [True, False])
async def test_a_disk_moves_through_all_kinds_of_pool(
    hosts: Hosts, tmp_path: Path, on: bool
) -> None:
    vm = await vm_with_data(hosts, "", on=on)
    for pool in ("fast", "nas", ""):
        request_pool(hosts, vm.uuid, pool)
        await wait_moved(hosts, vm.uuid, pool)
        assert disk_files(tmp_path) == [root_file(hosts, vm.uuid)]
        assert root_file(hosts, vm.uuid).read_bytes().endswith(DATA)
        assert await hosts.running(vm.uuid) == (["n1"] if on else [])


async def crash_at(hosts: Hosts, uuid: str, pool: str, point: str) -> None:
    """Request a move, and stop the daemon of n1 once the move has reached a backend call."""
    reached = asyncio.Event()

    def fail_from_point_on(call: str, _: str) -> BlixardError | None:
        if call == point:
            reached.set()
        return BlixardError(Code.UNAVAILABLE, "injected") if reached.is_set() else None

    host = hosts["n1"]
    working, host.faults.failure = host.faults.failure, fail_from_point_on
    request_pool(hosts, uuid, pool)
    await asyncio.wait_for(reached.wait(), 30)
    await host.stop()
    host.faults.failure = working


CRASH_POINTS = ["move_disk", "move_disk:pivoted", "finish_disk_move"]


@pytest.mark.parametrize("point", CRASH_POINTS)
async def test_a_move_completes_after_a_crash(hosts: Hosts, tmp_path: Path, point: str) -> None:
    vm = await vm_with_data(hosts, "fast")
    await crash_at(hosts, vm.uuid, "nas", point)
    await hosts["n1"].start()
    await wait_moved(hosts, vm.uuid, "nas")
    assert await hosts.running(vm.uuid) == ["n1"]
    assert disk_files(tmp_path) == [root_file(hosts, vm.uuid)]
    assert root_file(hosts, vm.uuid).read_bytes().endswith(DATA)


@pytest.mark.parametrize("point", CRASH_POINTS[:2])
async def test_a_failover_during_a_move_uses_the_recorded_pool(hosts: Hosts, point: str) -> None:
    vm = await vm_with_data(hosts, "nas")
    await crash_at(hosts, vm.uuid, "fast", point)
    await fail_over(hosts, vm.uuid, "n2")
    await wait_moved(hosts, vm.uuid, "fast")
    assert root_file(hosts, vm.uuid).read_bytes().endswith(DATA)
    await hosts["n1"].start()


async def test_a_move_does_not_overwrite_an_unknown_file(hosts: Hosts) -> None:
    vm = await vm_with_data(hosts, "")
    paths = DiskPaths(hosts.state, "n1", hosts["n1"].layout)
    unknown = paths.disk(disks.root_disk(vm), "nas")
    unknown.parent.mkdir()
    unknown.write_bytes(b"the only copy of something")
    request_pool(hosts, vm.uuid, "nas")
    await hosts.until(lambda: "move that file away" in hosts.state.vms[vm.uuid].report.message)
    assert unknown.read_bytes() == b"the only copy of something"
    unknown.unlink()
    await wait_moved(hosts, vm.uuid, "nas")


async def test_nothing_is_written_below_a_missing_mount(hosts: Hosts, tmp_path: Path) -> None:
    vm = await vm_with_data(hosts, "nas", on=False)
    mount_point, unmounted = tmp_path / "nas", tmp_path / "unmounted"
    mount_point.rename(unmounted)
    mount_point.mkdir()
    start = c.ChangeVm(uuid=vm.uuid, expect_revision=vm.revision, spec=vm.spec, power=Power.RUNNING)
    hosts.commit(start)
    await hosts.until(lambda: "mount the file system" in hosts.state.vms[vm.uuid].report.message)
    await hosts.until(lambda: all(r.problem for r in hosts.state.pools["nas"].reports.values()))
    await hosts.vm("unaffected")
    assert list(mount_point.iterdir()) == []

    unmounted.replace(mount_point)
    await hosts.until(lambda: hosts.state.vms[vm.uuid].report.state is VmState.RUNNING)
    assert root_file(hosts, vm.uuid).read_bytes().endswith(DATA)


async def test_a_lost_pool_and_its_vm_can_be_deleted(hosts: Hosts, tmp_path: Path) -> None:
    vm = await hosts.vm(pool="fast")
    assert hosts.log.propose(DropPool(name="fast"), "n1").code is Code.FAILED_PRECONDITION
    shutil.rmtree(tmp_path / "fast")
    await hosts.until(lambda: bool(hosts.state.pools["fast"].reports["n1"].problem))
    revision = hosts.state.vms[vm.uuid].revision
    hosts.commit(
        c.DeleteVm(uuid=vm.uuid, expect_revision=revision, stop_force=True, stop_timeout_seconds=0)
    )
    hosts.commit(DropPool(name="fast"))
    await hosts.until(lambda: vm.uuid not in hosts.state.vms)
    assert await hosts.domain_states(vm.uuid) == {}


async def test_a_drain_warns_if_a_shared_vm_loses_its_spare_node(hosts: Hosts) -> None:
    vm = await hosts.vm(pool="nas", ha=HaMode.RESTART)
    second, third = sorted(set(hosts.state.nodes) - {vm.node})

    def is_uncovered(node: str) -> bool:
        return any("shared pool" in warning for warning in drain_warnings(hosts.state, node))

    assert not is_uncovered(second)
    hosts.commit(c.CordonNode(node=third))
    assert is_uncovered(second)
    assert is_uncovered(vm.node)


async def test_an_update_names_a_missing_pool_as_the_cause(hosts: Hosts) -> None:
    vm = await hosts.vm(pool="nas", ha=HaMode.RESTART)
    spec = VmSpec(name=vm.name, pool="typo")
    desired = DesiredVm(spec=spec, given=frozenset({"name", "pool"}), state=DesiredState.PRESENT)
    with pytest.raises(BlixardError, match="there is no pool typo"):
        plan_vm(hosts.state, desired)


@pytest.mark.parametrize("on", [True, False])
async def test_removing_the_node_of_a_running_shared_vm_needs_confirmation(
    hosts: Hosts, on: bool
) -> None:
    vm = await hosts.vm(pool="nas", on=on)
    await hosts["n1"].stop()
    command = c.RemoveMember(name="n1", id=0)
    if on:
        outcome = hosts.log.propose(command, "n2")
        assert (outcome.code, outcome.reason) == (Code.FAILED_PRECONDITION, Reason.NODE_HAS_VMS)
        assert "may still run the VMs web1" in outcome.message
    hosts.commit(replace(command, data_lost=on), "n2")
    assert hosts.state.vms[vm.uuid].node != "n1"


async def leave_old_disk(hosts: Hosts, vm: VmRecord) -> str:
    """Stop n1, take the VM away from that node as a failover does, and return the old disk's ID."""
    await hosts["n1"].stop()
    state = failover.fence_old_node(hosts.state, vm, (), "")
    hosts.log.machine.state = vm_table.remove(state, state.vms[vm.uuid])
    (key,) = state.old_disks
    return key


async def test_an_old_disk_in_a_pool_keeps_its_files_in_the_data_directory(hosts: Hosts) -> None:
    vm = await vm_with_data(hosts, "fast")
    key = await leave_old_disk(hosts, vm)
    await hosts["n1"].start()
    await hosts.until(lambda: not hosts.state.old_disks[key].awaited)
    directory, _ = hosts["n1"].layout.old_disk_directories(key)
    assert (directory / "base.note").exists()

    hosts.commit(DeleteOldDisk(id=key))
    await hosts.until(lambda: not hosts.state.old_disks)
    assert not directory.exists()


async def test_an_old_disk_waits_for_its_pool(
    hosts: Hosts, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("blixard.reconcile.replication.old_disk_loop.RETRY_SECONDS", (0.05,))
    mount_point, unmounted = tmp_path / "fast", tmp_path / "unmounted"
    vm = await vm_with_data(hosts, "fast")
    key = await leave_old_disk(hosts, vm)

    async def assert_record_stays() -> None:
        with pytest.raises(TimeoutError):
            await hosts.until(lambda: key not in hosts.state.old_disks, seconds=1)

    mount_point.rename(unmounted)
    await hosts["n1"].start()
    await hosts.until(lambda: bool(hosts.state.old_disks[key].split_brain_at_ms))
    await assert_record_stays()
    assert await hosts.running(vm.uuid) == [], "fencing does not wait for the pool"
    unmounted.rename(mount_point)
    await hosts.until(lambda: not hosts.state.old_disks[key].awaited)
    (file,) = disk_files(tmp_path)
    assert hosts.state.old_disks[key].paths == (str(file),)
    assert file.read_bytes().endswith(DATA)

    mount_point.rename(unmounted)
    hosts.commit(DeleteOldDisk(id=key))
    await assert_record_stays()
    unmounted.rename(mount_point)
    await hosts.until(lambda: not hosts.state.old_disks)
    assert disk_files(tmp_path) == []


def with_free_space(state: ClusterState, *, data_mib: int, pool_mib: int) -> ClusterState:
    """Set the free space of each node's data directory and of its pool `fast`."""
    pool, rooms = state.pools["fast"], state.rooms
    for node in state.nodes:
        rooms = rooms.insert(node, RoomRecord(node=node, disk_mib=data_mib, free_mib=data_mib))
    reports = {
        node: replace(report, size_mib=pool_mib, free_mib=pool_mib)
        for node, report in pool.reports.items()
    }
    pools = state.pools.insert("fast", replace(pool, reports=reports))
    rules = replace(state.placement_rules, enforced=True)
    return replace(state, rooms=rooms, pools=pools, placement_rules=rules)


async def test_a_migration_needs_space_in_the_pool_of_the_disk(hosts: Hosts) -> None:
    vm = await hosts.vm(pool="fast")
    request = MigrationRequest(vm=vm.name, target="n2")
    measurement = r.MeasureVmReply(disk_bytes=600 * MIB)
    state = with_free_space(hosts.state, data_mib=100, pool_mib=1000)
    assert _plan_with_disk_space(state, request, measurement).operation.target == "n2"
    state = with_free_space(hosts.state, data_mib=1000, pool_mib=100)
    with pytest.raises(BlixardError, match=r"pool fast has .* 600 are needed"):
        _plan_with_disk_space(state, request, measurement)


async def test_a_drain_needs_space_in_the_pools_of_the_disks(hosts: Hosts) -> None:
    vms = [await hosts.vm(name, pool="fast") for name in ("a", "b", "c")]
    options = BatchOptions(measurements={vm.uuid: VmMeasurement(600 * MIB) for vm in vms})
    assert plan_drain(with_free_space(hosts.state, data_mib=100, pool_mib=2000), "n1", options).body
    with pytest.raises(BlixardError, match=r"VM c.*pool fast has"):
        plan_drain(with_free_space(hosts.state, data_mib=9000, pool_mib=1000), "n1", options)


@pytest.mark.parametrize("pool", ["default", "fast"])
async def test_a_volume_of_a_highly_available_vm_stays_on_shared_pools(
    hosts: Hosts, pool: str
) -> None:
    vm = await hosts.vm(pool="nas")
    volume = VolumeRecord(name="data", uuid="u-data", node="n1", size_mib=4, pool="nas")
    state = replace(hosts.state, volumes=hosts.state.volumes.insert("data", volume))
    spec = replace(vm.spec, disks=(DiskSpec(volume="data", size_mib=4),))
    state = vm_table.put(state, replace(vm, spec=spec))
    assert plan_volume(state, "data", pool=pool).body

    state = vm_table.put(state, replace(vm, spec=replace(spec, ha=HaMode.RESTART)))
    with pytest.raises(BlixardError, match="needs all disks on shared pools"):
        plan_volume(state, "data", pool=pool)


async def test_a_snapshot_is_taken_before_a_pending_move_and_survives_a_failover(
    hosts: Hosts,
) -> None:
    uuid = (await vm_with_data(hosts, "")).uuid
    await hosts["n1"].stop()
    request_pool(hosts, uuid, "nas")
    revision = hosts.state.vms[uuid].revision
    hosts.commit(c.CreateVmSnapshot(uuid=uuid, expect_revision=revision, name="before"))
    await hosts["n1"].start()
    await wait_moved(hosts, uuid, "nas")
    with root_file(hosts, uuid).open("ab") as file:
        file.write(b"later")
    await hosts["n1"].stop()
    await fail_over(hosts, uuid, "n2")

    revision = hosts.state.vms[uuid].revision
    hosts.commit(
        c.RevertVm(uuid=uuid, expect_revision=revision, snapshot="before", power=Power.RUNNING)
    )
    await hosts.until(lambda: hosts.state.vms[uuid].settled)
    assert root_file(hosts, uuid).read_bytes().endswith(DATA)


async def vm_on_network(hosts: Hosts, *nodes: str) -> tuple[ClusterState, VmRecord]:
    """Return a state with a highly available VM on n1, whose network is limited to `nodes`."""
    vm = await hosts.vm(pool="nas", ha=HaMode.RESTART)
    hosts.commit(PutNetwork(spec=NetworkSpec(name="red", mtu=1450, nodes=nodes)))
    nic = NicSpec(network="red", mac="52:54:00:00:00:01")
    vm = replace(vm, spec=replace(vm.spec, nics=(nic,)))
    return vm_table.put(hosts.state, vm), vm


async def test_a_vm_is_not_armed_if_no_other_node_has_its_network(hosts: Hosts) -> None:
    state, vm = await vm_on_network(hosts, "n1")
    assert "networks" in arming_blocker(state, vm)
    assert vm.uuid in removal.without_node(state, "n1").vms, "a missing network loses no VM"


async def test_a_spare_node_needs_the_networks_of_the_vm(hosts: Hosts) -> None:
    state, vm = await vm_on_network(hosts, "n1", "n3")
    assert not arming_blocker(state, vm)
    assert any("shared pool" in warning for warning in drain_warnings(state, "n3"))


async def test_a_node_removal_prefers_a_node_with_the_networks_of_the_vm(hosts: Hosts) -> None:
    state, vm = await vm_on_network(hosts, "n1", "n3")
    assert removal.without_node(state, "n1").vms[vm.uuid].node == "n3"
