"""State rules for the failover of a VM to a replica, and the planning that precedes it."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec import UNSET
from msgspec.structs import replace
from rpds import HashTrieMap

from blixard.hypervisor.fake.domains import FACTS
from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.image import ImageFormat
from blixard.model.placement import PlacementRules, PlacementSpec
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import ImageRecord, NodeRecord, VmRecord, VmReport
from blixard.model.replicated.snapshots import SnapshotRecord
from blixard.model.standby import ReportStandbys, StandbyRecord
from blixard.model.vm import DiskSpec, NicSpec, Power, VmSpec, VmState
from blixard.model.vm_recovery import OldDiskState
from blixard.model.volume import VolumeRecord
from blixard.scheduler.replication.failover import FailoverPlan, plan_failover
from blixard.services.authz.actions import command_actions
from blixard.state import codec
from blixard.state.audit import describe
from blixard.state.cluster import ClusterState
from blixard.state.failover import fence_old_node
from blixard.state.replay_levels import ACTIVITIES_LEVEL
from blixard.state.replication import old_disks
from blixard.state.scope import Scope
from blixard.state.tables import vms as vm_table
from tests.state.migration.test_operations import (
    NODES,
    SHA,
    TO_TARGET,
    VM,
    S,
    advance_through,
    begin,
    propose,
    refused,
    step,
    told,
)

SILENT = c.NoteSilence(node="n1", silent=True)
OLDER = StandbyRecord(node="n2", checkpoint="a", taken_at_ms=1000, volumes=("v-data",))
NEWER = StandbyRecord(node="n3", checkpoint="b", taken_at_ms=2000, volumes=("v-data",))


@pytest.fixture
def state() -> ClusterState:
    """A guest runs on n1. Both replicas have its volume `data`, and neither has `late`."""
    image = ImageRecord(
        name="tiny",
        version="1",
        sha256=SHA,
        format=ImageFormat.RAW,
        size_bytes=1,
        virtual_size_bytes=1,
        holders=NODES,
    )
    nodes = (
        NodeRecord(name=name, memory_mib=4096, cpus=1, nat_subnet="10.0.0.0/24", offer=FACTS.offer)
        for name in NODES
    )
    state = ClusterState(
        cluster_id="c",
        level=c.FEATURE_LEVEL,
        images=HashTrieMap({image.key: image}),
    )
    state = vm_table.with_nodes(state, HashTrieMap({node.name: node for node in nodes}))
    names = ("data", "late")
    spec = VmSpec(
        name="web1",
        image="tiny:1",
        vcpus=1,
        memory_mib=128,
        disks=tuple(DiskSpec(volume=name, size_mib=1) for name in names),
        nics=(NicSpec(network="nat", mac="52:54:00:00:00:01", address="10.0.0.7"),),
    )
    vm = VmRecord(
        name="web1",
        uuid=VM,
        spec=spec,
        node="n1",
        image="tiny:1",
        image_sha256=SHA,
        image_format=ImageFormat.RAW,
        disk_bytes=1,
        power=Power.RUNNING,
        power_generation=1,
    )
    volumes = tuple(
        VolumeRecord(name=item, uuid=f"v-{item}", node="n1", size_mib=1) for item in names
    )
    return told(
        state,
        c.CreateVm(vm=vm, volumes=volumes),
        c.ReportVm(uuid=VM, report=VmReport(state=VmState.RUNNING, power_generation=1)),
        ReportStandbys(uuid=VM, epoch=0, standbys=(OLDER, NEWER)),
    )


def planned(state: ClusterState, **overrides: Any) -> FailoverPlan:
    options = {"node": "", "host_is_off": True, "force": False} | overrides
    return plan_failover(state, state.vms[VM], **options)


def failover_error(state: ClusterState, **overrides: Any) -> str:
    with pytest.raises(BlixardError) as caught:
        planned(state, **overrides)
    return caught.value.message


def recovered(state: ClusterState, **overrides: Any) -> ClusterState:
    state = told(state, c.NoteSilence(node=state.vms[VM].node, silent=True))
    return told(state, planned(state, **overrides).body)


def with_vm(state: ClusterState, **fields: Any) -> ClusterState:
    return vm_table.put(state, replace(state.vms[VM], **fields))


def with_node(state: ClusterState, name: str, **fields: Any) -> ClusterState:
    return told(state, c.PutNode(node=replace(state.nodes[name], **fields)), proposer=name)


def test_run_permit_and_replicated_volumes_change_node_atomically(state: ClusterState) -> None:
    state = with_vm(state, snapshots=(SnapshotRecord(name="before"),))
    assert planned(state).summary.notes == (
        "volume late is not in the replica: the volume is detached and stays on n1",
        "replicas do not include snapshots: the VM loses before",
    )
    after = recovered(state)
    vm = after.vms[VM]
    assert (vm.node, vm.permit_epoch, vm.recovering, vm.settled) == ("n3", 1, True, False)
    assert ([disk.volume for disk in vm.spec.disks], vm.kept_snapshots) == (["data"], ())
    assert {volume.name: volume.node for volume in after.volumes.values()} == {
        "data": "n3",
        "late": "n1",
    }
    assert vm.spec.nics[0].address == "10.0.0.7"
    assert after.loads["n3"].memory_mib > 0
    assert "n1" not in after.loads
    (old,) = after.old_disks.values()
    assert (old.node, old.volumes, old.awaited) == ("n1", {"v-data": "data"}, True)
    read = codec.decode(codec.encode(after))
    assert (read.vms, read.old_disks, read.loads) == (after.vms, after.old_disks, after.loads)


def test_old_node_can_no_longer_report_on_the_vm(state: ClusterState) -> None:
    after = recovered(state)
    for body in (
        c.ReportVm(uuid=VM, report=VmReport(state=VmState.RUNNING)),
        ReportStandbys(uuid=VM, epoch=0, standbys=()),
        c.FinishRecovery(uuid=VM, epoch=1, copy_at_ms=1),
    ):
        assert refused(after, body).code is Code.PERMISSION_DENIED


def test_host_is_off_applies_to_an_unreachable_host_and_one_failover(state: ClusterState) -> None:
    body = planned(state).body
    assert refused(state, body).message == "node n1 is reachable"
    after = told(state, SILENT, body, c.NoteSilence(node="n3", silent=True))
    assert refused(after, replace(body, node="n2")).code is Code.CONFLICT


def test_disk_changes_are_refused_until_the_failover_is_complete(state: ClusterState) -> None:
    state = recovered(state)
    vm = state.vms[VM]
    detach = c.ChangeVm(uuid=VM, expect_revision=vm.revision, spec=replace(vm.spec, disks=()))
    snapshot = c.CreateVmSnapshot(uuid=VM, expect_revision=vm.revision, name="s")
    for body in (detach, snapshot, begin(state, source="n3")):
        assert "is failing over" in refused(state, body).message
    finish = c.FinishRecovery(uuid=VM, epoch=1, copy_at_ms=2500)
    done = told(state, finish, proposer="n3")
    vm = done.vms[VM]
    assert (vm.recovering, vm.recovery.copy_at_ms, vm.kept_standbys) == (False, 2500, (OLDER,))
    assert refused(done, finish, "n3").code is Code.CONFLICT


def test_newest_reachable_replica_is_chosen_by_default(state: ClusterState) -> None:
    assert planned(state).body.node == "n3"
    assert planned(state, node="n2").summary.notes[0] == "a newer replica is on n3"
    away = planned(told(state, c.NoteSilence(node="n3", silent=True))).summary
    assert (away.target, away.copy_at_ms) == ("n2", 1000)
    assert away.notes[0] == "a newer replica is on n3, which is unreachable"
    cordoned = failover_error(told(state, c.CordonNode(node="n3")))
    assert cordoned.endswith("Other replicas, which you can select by node name, are on n2"), (
        "an older replica is never implied"
    )
    assert failover_error(state, node="n1").endswith("choose from n3, n2")
    without_replica = failover_error(with_vm(state, standbys=(StandbyRecord(node="n2"),)))
    assert "'blixard vm backup restore web1 --replace --start' (add --host-is" in without_replica


def test_replica_is_current_if_the_vm_has_been_stopped_since(state: ClusterState) -> None:
    assert not planned(state).summary.off_since
    off = with_vm(state, report=VmReport(state=VmState.STOPPED, power_generation=1))
    assert not planned(off).summary.off_since
    current = with_vm(off, standbys=(replace(NEWER, at_rest=off.vms[VM].rest),))
    assert planned(current, host_is_off=False).summary.off_since
    unseen = planned(current).summary
    assert not unseen.off_since, "a partitioned host can start the VM without quorum"
    assert "vm start --alone" in unseen.notes[-1]


@pytest.mark.parametrize(
    ("observed", "power_generation", "power"),
    [
        (VmState.STOPPED, 1, Power.STOPPED),
        (VmState.STOPPED, 2, Power.RUNNING),
        (VmState.FAILED, 1, Power.RUNNING),
        (VmState.PAUSED, 1, Power.RUNNING),
    ],
    ids=["shut itself down", "about to start", "failed", "paused"],
)
def test_only_a_stopped_vm_stays_stopped(
    state: ClusterState, observed: VmState, power_generation: int, power: Power
) -> None:
    report = VmReport(state=observed, power_generation=1)
    state = with_vm(state, report=report, power_generation=power_generation)
    plan = planned(state)
    assert recovered(state).vms[VM].power is power
    assert plan.summary.starts is (power is Power.RUNNING)
    authorized = {
        action.method for action in command_actions(state, plan.body, "VmService/RecoverVm")
    }
    assert ("VmService/StartVm" in authorized) is plan.summary.starts


def test_force_overrides_a_cordon_of_the_replica_node(state: ClusterState) -> None:
    state = told(state, c.CordonNode(node="n3"), SILENT)
    assert failover_error(state).startswith("node n3 is cordoned; force overrides that")
    body = planned(state, force=True).body
    assert "is cordoned" in refused(state, replace(body, forced=False)).message
    vm = told(state, body).vms[VM]
    assert (vm.node, vm.power) == ("n3", Power.RUNNING)
    same_age = with_vm(state, standbys=(replace(OLDER, node="n3"), OLDER))
    same_age = told(same_age, c.UncordonNode(node="n3"), c.CordonNode(node="n2"))
    assert planned(same_age, force=True).body.node == "n3", "n3 needs no override"


def test_node_without_capacity_is_refused_by_planner_and_state(state: ClusterState) -> None:
    rules = c.SetPlacementRules(rules=PlacementRules(host_memory_mib=0))
    body = planned(state).body
    small = told(with_node(state, "n3", memory_mib=130), rules, SILENT)
    assert "has a capacity of 130 MiB" in failover_error(small, force=True)
    assert refused(small, body).code is Code.RESOURCE_EXHAUSTED
    assert recovered(with_vm(small, power=Power.STOPPED)).vms[VM].power is Power.STOPPED


def test_force_overrides_the_placement(state: ClusterState) -> None:
    labelled = replace(state.vms[VM].spec, placement=PlacementSpec(node_labels={"disk": "fast"}))
    state = with_vm(state, spec=labelled)
    assert "; force overrides that" in failover_error(state)
    assert planned(state, force=True).summary.notes[-1].startswith("overridden: ")


def test_unavailable_cdrom_image_and_address_are_dropped(state: ClusterState) -> None:
    disc = replace(state.images["tiny:1"], name="disc", sha256="cd" * 32, holders=("n1",))
    state = replace(state, images=state.images.insert(disc.key, disc))
    spec = replace(state.vms[VM].spec, cdrom=disc.key)
    state = with_vm(state, spec=spec, cdrom_sha256=disc.sha256)
    state = with_node(state, "n3", nat_subnet="10.9.0.0/24")
    notes = " ".join(planned(state).summary.notes)
    assert "disc:1" in notes
    assert "10.0.0.7" in notes
    vm = recovered(state).vms[VM]
    assert (vm.cdrom_sha256, vm.spec.cdrom, vm.spec.nics[0].address) == (UNSET, "", "")


@pytest.mark.parametrize(
    ("steps", "old_disk_nodes", "leftovers"),
    [(0, ["n1"], ("n2",)), (2, ["n1"], ("n2",)), (3, ["n1", "n2"], ())],
)
def test_failover_fails_a_migration_and_keeps_every_complete_disk(
    state: ClusterState, steps: int, old_disk_nodes: list[str], leftovers: tuple[str, ...]
) -> None:
    state = advance_through(told(state, begin(state)), *TO_TARGET[:steps])
    assert "is being migrated" in failover_error(state, host_is_off=False)
    after = recovered(state)
    migration = after.operations["o1"]
    assert (migration.state, migration.leftovers, after.vms[VM].moving) == (
        S.FAILED,
        leftovers,
        UNSET,
    )
    assert sorted(old.node for old in after.old_disks.values()) == old_disk_nodes
    assert set(after.loads) == {"n3"}


def test_former_source_sets_aside_a_volume_that_stays_on_the_target(state: ClusterState) -> None:
    state = replace(advance_through(told(state, begin(state)), *TO_TARGET), level=ACTIVITIES_LEVEL)
    after = fence_old_node(state, state.vms[VM], ["data"], "failed over")
    kept = {old.node: sorted(old.volumes.values()) for old in after.old_disks.values()}
    assert kept == {"n1": ["data", "late"], "n2": ["data"]}


def test_completely_migrated_guest_is_preferred_to_a_replica(state: ClusterState) -> None:
    state = advance_through(told(state, begin(state)), *TO_TARGET[:2])
    state = told(state, step(state, S.SWITCHING, arrived=True), proposer="n2")
    assert "'blixard operation resolve o1' (add --host-is-off" in failover_error(state)
    after = recovered(told(state, c.NoteSilence(node="n2", silent=True)))
    assert sorted(old.node for old in after.old_disks.values()) == ["n1", "n2"]


def test_old_disk_is_listed_until_its_node_has_removed_it(state: ClusterState) -> None:
    state = told(recovered(state), c.FinishRecovery(uuid=VM, epoch=1, copy_at_ms=1), proposer="n3")
    running = VmReport(state=VmState.RUNNING, power_generation=2)
    state = told(state, c.ReportVm(uuid=VM, report=running), proposer="n3")
    back, (key,) = begin(state, source="n3", target="n1"), state.old_disks
    assert "has not set aside the old disks" in refused(state, back).message
    kept = c.ReportOldDisk(id=key, paths=("/root.qcow2",), size_bytes=7)
    assert refused(state, kept, "n2").code is Code.PERMISSION_DENIED
    state = told(state, kept, back, c.DeleteOldDisk(id=key))
    assert old_disks.state_of(state, state.old_disks[key]) is OldDiskState.DELETING
    assert not Scope(["acme"]).view(state).old_disks
    assert Scope(["default"]).view(state).old_disks == state.old_disks
    assert not told(state, c.ReportOldDisk(id=key)).old_disks


def test_node_removal_announces_and_performs_failover_of_replicated_vms(
    state: ClusterState,
) -> None:
    assert refused(state, c.RemoveMember(name="n1", id=0), "n2").message.startswith(
        "only n1 has the volumes late; the data that the VMs web1 wrote since their last "
        "replication (these VMs would fail over to their replicas and stay stopped)"
    )
    after = told(state, c.RemoveMember(name="n1", id=0, data_lost=True), proposer="n2")
    vm = after.vms[VM]
    assert (vm.node, vm.power, vm.recovering) == ("n3", Power.STOPPED, True)
    assert list(after.volumes) == ["data"]
    (old,) = after.old_disks.values()
    assert (old_disks.state_of(after, old), old_disks.disks_using_space(after)) == (
        OldDiskState.REMOVED,
        [],
    )
    assert not told(after, c.DeleteOldDisk(id=old.id), proposer="n2").old_disks
    again = told(after, c.RemoveMember(name="n3", id=0, data_lost=True), proposer="n2")
    assert (again.vms[VM].node, again.vms[VM].kept_standbys) == ("n2", (OLDER,))


def test_deleting_an_unknown_old_disk_is_refused(state: ClusterState) -> None:
    outcome = refused(state, c.DeleteOldDisk(id="unknown"))
    assert (outcome.code, outcome.reason) == (Code.NOT_FOUND, Reason.OLD_DISK_NOT_FOUND)


def test_error_suggests_force_only_if_force_would_help(state: ClusterState) -> None:
    cordoned = told(state, c.CordonNode(node="n3"))
    for before, reason in (
        (cordoned, Reason.FORCE_REQUIRED),
        (with_node(cordoned, "n3", memory_mib=64), ""),
    ):
        with pytest.raises(BlixardError) as caught:
            planned(before)
        assert caught.value.reason == reason


def test_audit_log_and_authorization_cover_both_nodes(state: ClusterState) -> None:
    state = told(state, SILENT)
    body = planned(state).body
    command = c.Command(level=c.FEATURE_LEVEL, at_ms=1, proposer="n2", body=body)
    event = describe(state, command, *propose(state, body, "n2"))
    assert (event.resource, event.tenant) == ("vm/web1", "default")
    assert event.fields == ("from=n1", "to=n3", "host_is_off=n1", "copy_of=1970-01-01T00:00:02Z")
    authorized = {
        (command_action.method, command_action.resource.node)
        for command_action in command_actions(state, body, "VmService/RecoverVm")
    }
    assert authorized == {
        ("VmService/RecoverVm", "n1"),
        *((f"VmService/{verb}Vm", "n3") for verb in ("Recover", "Create", "Start")),
    }
