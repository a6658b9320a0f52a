"""The rules by which a VM starts from its copy, and what is decided before them."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec import UNSET
from msgspec.structs import replace
from rpds import HashTrieMap

from blixard.hypervisor.fake.domains import FACTS
from blixard.model import command as c
from blixard.model.errors import BlixardError, Code
from blixard.model.image import ImageFormat
from blixard.model.placement import PlacementRules, PlacementSpec
from blixard.model.record import ImageRecord, NodeRecord, VmRecord, VmReport
from blixard.model.snapshot import SnapshotRecord
from blixard.model.standby import ReportStandbys, StandbyRecord
from blixard.model.vm import DiskSpec, NicSpec, Power, VmSpec, VmState
from blixard.model.vm_recovery import OldDiskState
from blixard.model.volume import VolumeRecord
from blixard.scheduler.replication.failover import FailoverPlan, plan_failover
from blixard.services.authz.actions import command_actions
from blixard.state import codec
from blixard.state.audit import describe
from blixard.state.cluster import ClusterState
from blixard.state.replication import old_disks
from blixard.state.scope import Scope
from blixard.state.tables import vms as vm_table
from tests.state.migration.test_operations import (
    NODES,
    SHA,
    TO_TARGET,
    VM,
    S,
    begin,
    led,
    refused,
    say,
    step,
    told,
)

SILENT = c.NoteSilence(node="n1", silent=True)
OLDER = StandbyRecord(node="n2", checkpoint="a", taken_at_ms=1000, volumes=("v-data",))
NEWER = StandbyRecord(node="n3", checkpoint="b", taken_at_ms=2000, volumes=("v-data",))


@pytest.fixture
def state() -> ClusterState:
    """A guest runs on n1. Both copies have its volume `data`, and neither has `late`."""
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
    volumes = tuple(VolumeRecord(name=one, uuid=f"v-{one}", node="n1", size_mib=1) for one in names)
    return told(
        state,
        c.CreateVm(vm=vm, volumes=volumes),
        c.ReportVm(uuid=VM, report=VmReport(state=VmState.RUNNING, power_generation=1)),
        ReportStandbys(uuid=VM, epoch=0, standbys=(OLDER, NEWER)),
    )


def planned(state: ClusterState, **more: Any) -> FailoverPlan:
    wish = {"node": "", "host_is_off": True, "force": False} | more
    return plan_failover(state, state.vms[VM], **wish)


def why_not(state: ClusterState, **more: Any) -> str:
    with pytest.raises(BlixardError) as caught:
        planned(state, **more)
    return caught.value.message


def recovered(state: ClusterState, **more: Any) -> ClusterState:
    state = told(state, c.NoteSilence(node=state.vms[VM].node, silent=True))
    return told(state, planned(state, **more).body)


def with_vm(state: ClusterState, **fields: Any) -> ClusterState:
    return vm_table.put(state, replace(state.vms[VM], **fields))


def with_node(state: ClusterState, name: str, **fields: Any) -> ClusterState:
    return told(state, c.PutNode(node=replace(state.nodes[name], **fields)), proposer=name)


def test_the_permit_and_the_volumes_in_the_copy_go_in_one_step(state: ClusterState) -> None:
    state = with_vm(state, snapshots=(SnapshotRecord(name="before"),))
    assert planned(state).summary.notes == (
        "volume late is not in the copy: it is detached, and stays on n1",
        "snapshots are not in a copy: the VM no longer has before",
    )
    after = recovered(state)
    vm = after.vms[VM]
    assert (vm.node, vm.permit_epoch, vm.recovering, vm.settled) == ("n3", 1, True, False)
    assert ([disk.volume for disk in vm.spec.disks], vm.kept_snapshots) == (["data"], ())
    assert {one.name: one.node for one in after.volumes.values()} == {"data": "n3", "late": "n1"}
    assert vm.spec.nics[0].address == "10.0.0.7"
    assert after.loads["n3"].memory_mib > 0
    assert "n1" not in after.loads
    (old,) = after.old_disks.values()
    assert (old.node, old.volumes, old.awaited) == ("n1", {"v-data": "data"}, True)
    read = codec.decode(codec.encode(after))
    assert (read.vms, read.old_disks, read.loads) == (after.vms, after.old_disks, after.loads)


def test_the_old_node_has_no_say_any_more(state: ClusterState) -> None:
    after = recovered(state)
    for body in (
        c.ReportVm(uuid=VM, report=VmReport(state=VmState.RUNNING)),
        ReportStandbys(uuid=VM, epoch=0, standbys=()),
        c.FinishRecovery(uuid=VM, epoch=1, copy_at_ms=1),
    ):
        assert refused(after, body).code is Code.PERMISSION_DENIED


def test_a_word_counts_for_a_silent_host_and_for_one_recovery(state: ClusterState) -> None:
    body = planned(state).body
    assert refused(state, body).message == "node n1 answers"
    after = told(state, SILENT, body, c.NoteSilence(node="n3", silent=True))
    assert refused(after, replace(body, node="n2")).code is Code.CONFLICT


def test_nothing_changes_the_disks_until_the_copy_is_in_place(state: ClusterState) -> None:
    state = recovered(state)
    vm = state.vms[VM]
    detach = c.ChangeVm(uuid=VM, expect_revision=vm.revision, spec=replace(vm.spec, disks=()))
    snapshot = c.CreateVmSnapshot(uuid=VM, expect_revision=vm.revision, name="s")
    for body in (detach, snapshot, begin(state, source="n3")):
        assert "is being recovered" in refused(state, body).message
    finish = c.FinishRecovery(uuid=VM, epoch=1, copy_at_ms=2500)
    done = told(state, finish, proposer="n3")
    vm = done.vms[VM]
    assert (vm.recovering, vm.recovery.copy_at_ms, vm.kept_standbys) == (False, 2500, (OLDER,))
    assert refused(done, finish, "n3").code is Code.CONFLICT


def test_which_copy_is_taken(state: ClusterState) -> None:
    assert planned(state).body.node == "n3"
    assert planned(state, node="n2").summary.notes[0] == "a newer copy is on n3"
    away = planned(told(state, c.NoteSilence(node="n3", silent=True))).summary
    assert (away.target, away.copy_at_ms) == ("n2", 1000)
    assert away.notes[0] == "a newer copy is on n3, which does not answer"
    cordoned = why_not(told(state, c.CordonNode(node="n3")))
    assert cordoned.endswith("Other copies, taken by name, are on n2"), "no data is lost unasked"
    assert why_not(state, node="n1").endswith("look on n3, n2")
    assert why_not(with_vm(state, standbys=(StandbyRecord(node="n2"),))).endswith(
        "blixard vm backup restore web1 --replace --host-is-off"
    )


def test_the_copy_of_a_vm_that_has_been_off_since_lacks_nothing(state: ClusterState) -> None:
    assert not planned(state).summary.off_since
    off = with_vm(state, report=VmReport(state=VmState.STOPPED, power_generation=1))
    assert not planned(off).summary.off_since
    current = with_vm(off, standbys=(replace(NEWER, at_rest=off.vms[VM].rest),))
    assert planned(current, host_is_off=False).summary.off_since
    unseen = planned(current).summary
    assert not unseen.off_since, "a host that is cut off can start the VM without the cluster"
    assert "vm start --alone" in unseen.notes[-1]


@pytest.mark.parametrize(
    ("observed", "orders", "power"),
    [
        (VmState.STOPPED, 1, Power.STOPPED),
        (VmState.STOPPED, 2, Power.RUNNING),
        (VmState.FAILED, 1, Power.RUNNING),
        (VmState.PAUSED, 1, Power.RUNNING),
    ],
    ids=["shut itself down", "about to start", "failed", "paused"],
)
def test_only_a_stopped_vm_stays_stopped(
    state: ClusterState, observed: VmState, orders: int, power: Power
) -> None:
    report = VmReport(state=observed, power_generation=1)
    state = with_vm(state, report=report, power_generation=orders)
    plan = planned(state)
    assert recovered(state).vms[VM].power is power
    assert plan.summary.starts is (power is Power.RUNNING)
    judged = {action.method for action in command_actions(state, plan.body, "VmService/RecoverVm")}
    assert ("VmService/StartVm" in judged) is plan.summary.starts


def test_a_cluster_with_older_nodes_gets_a_command_that_they_can_read(state: ClusterState) -> None:
    off = with_vm(state, report=VmReport(state=VmState.STOPPED, power_generation=1))
    older = replace(off, level=c.INTEGRITY_LEVEL - 1)
    assert (planned(older).body.stays_off, planned(older).summary.starts) == (UNSET, True)
    cordoned = replace(told(state, c.CordonNode(node="n3")), level=older.level)
    assert "blixard node uncordon n3" in why_not(cordoned, force=True)


def test_force_overrides_a_cordon_of_the_replicas_node(state: ClusterState) -> None:
    state = told(state, c.CordonNode(node="n3"), SILENT)
    assert why_not(state).startswith("node n3 is cordoned; force overrides that")
    body = planned(state, force=True).body
    assert "is cordoned" in refused(state, replace(body, forced=False)).message
    vm = told(state, body).vms[VM]
    assert (vm.node, vm.power) == ("n3", Power.RUNNING)
    same_age = with_vm(state, standbys=(replace(OLDER, node="n3"), OLDER))
    same_age = told(same_age, c.UncordonNode(node="n3"), c.CordonNode(node="n2"))
    assert planned(same_age, force=True).body.node == "n3", "it needs no override"


def test_a_node_without_room_is_refused_also_by_the_rule(state: ClusterState) -> None:
    rules = c.SetPlacementRules(rules=PlacementRules(host_memory_mib=0))
    body = planned(state).body
    small = told(with_node(state, "n3", memory_mib=130), rules, SILENT)
    assert "gives its guests 130 MiB" in why_not(small, force=True)
    assert refused(small, body).code is Code.RESOURCE_EXHAUSTED
    assert recovered(with_vm(small, power=Power.STOPPED)).vms[VM].power is Power.STOPPED


def test_force_overrides_the_placement(state: ClusterState) -> None:
    labelled = replace(state.vms[VM].spec, placement=PlacementSpec(node_labels={"disk": "fast"}))
    state = with_vm(state, spec=labelled)
    assert "; force overrides that" in why_not(state)
    assert planned(state, force=True).summary.notes[-1].startswith("overridden: ")


def test_what_the_new_node_cannot_give_is_left_out(state: ClusterState) -> None:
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
    ("steps", "keepers", "tidies"),
    [(0, ["n1"], ("n2",)), (2, ["n1"], ("n2",)), (3, ["n1", "n2"], ())],
)
def test_a_move_ends_and_no_whole_disk_is_tidied_away(
    state: ClusterState, steps: int, keepers: list[str], tidies: tuple[str, ...]
) -> None:
    state = led(told(state, begin(state)), *TO_TARGET[:steps])
    assert "is on its way" in why_not(state, host_is_off=False)
    after = recovered(state)
    one = after.operations["o1"]
    assert (one.state, one.leftovers, after.vms[VM].moving) == (S.FAILED, tidies, UNSET)
    assert sorted(old.node for old in after.old_disks.values()) == keepers
    assert set(after.loads) == {"n3"}


def test_a_guest_that_has_arrived_is_better_than_any_copy(state: ClusterState) -> None:
    state = led(told(state, begin(state)), *TO_TARGET[:2])
    state = told(state, step(state, S.SWITCHING, arrived=True), proposer="n2")
    assert "blixard operation resolve o1 --host-is-off" in why_not(state)
    after = recovered(told(state, c.NoteSilence(node="n2", silent=True)))
    assert sorted(old.node for old in after.old_disks.values()) == ["n1", "n2"]


def test_an_old_disk_stays_until_its_node_has_removed_it(state: ClusterState) -> None:
    state = told(recovered(state), c.FinishRecovery(uuid=VM, epoch=1, copy_at_ms=1), proposer="n3")
    runs = VmReport(state=VmState.RUNNING, power_generation=2)
    state = told(state, c.ReportVm(uuid=VM, report=runs), proposer="n3")
    back, (key,) = begin(state, source="n3", target="n1"), state.old_disks
    assert "has not set the old disks" in refused(state, back).message
    kept = c.ReportOldDisk(id=key, paths=("/root.qcow2",), size_bytes=7)
    assert refused(state, kept, "n2").code is Code.PERMISSION_DENIED
    state = told(state, kept, back, c.DeleteOldDisk(id=key))
    assert old_disks.state_of(state, state.old_disks[key]) is OldDiskState.DELETING
    assert not Scope(["acme"]).view(state).old_disks
    assert Scope(["default"]).view(state).old_disks == state.old_disks
    assert not told(state, c.ReportOldDisk(id=key)).old_disks


def test_a_removal_keeps_vms_with_a_copy_and_says_so_before(state: ClusterState) -> None:
    assert refused(state, c.RemoveMember(name="n1", id=0), "n2").message.startswith(
        "n1 alone has the volumes late; what the VMs web1 wrote since their last copies (these VMs "
        "would stay, off, where their copies are)"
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


def test_the_audit_log_and_the_policies_hear_of_both_nodes(state: ClusterState) -> None:
    state = told(state, SILENT)
    body = planned(state).body
    command = c.Command(level=c.FEATURE_LEVEL, at_ms=1, proposer="n2", body=body)
    event = describe(state, command, *say(state, body, "n2"))
    assert (event.resource, event.tenant) == ("vm/web1", "default")
    assert event.fields == ("from=n1", "to=n3", "host_is_off=n1", "copy_of=1970-01-01T00:00:02Z")
    judged = {
        (one.method, one.resource.node)
        for one in command_actions(state, body, "VmService/RecoverVm")
    }
    assert judged == {
        ("VmService/RecoverVm", "n1"),
        *((f"VmService/{verb}Vm", "n3") for verb in ("Recover", "Create", "Start")),
    }
