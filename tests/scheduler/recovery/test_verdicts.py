"""The planner and the rules of the catch-up, without daemons."""

from __future__ import annotations

from itertools import permutations

import pytest
from msgspec.structs import replace
from rpds import HashTrieMap

from blixard.model.data_version import DataVersion
from blixard.model.errors import Code
from blixard.model.image import ImageFormat
from blixard.model.network import NetworkRecord, NetworkSpec
from blixard.model.operation import MigrationWay, OperationKind, OperationRecord, OperationState
from blixard.model.pool import DiskLocation
from blixard.model.replicated import commands as c
from blixard.model.replicated.catch_up import CatchUp, FinishScan, UndecidedData
from blixard.model.replicated.descriptions import (
    NODE_DATA,
    DataKind,
    DataRef,
    Description,
    FoundData,
    SharedRecords,
)
from blixard.model.replicated.members import MemberRecord, MemberRole
from blixard.model.replicated.records import NodeRecord, Restoring, VmRecord, VmReport
from blixard.model.restore_pause import RecoveryPlan
from blixard.model.standby import Protect, StandbyRecord
from blixard.model.vm import DiskSpec, NicSpec, Power, PowerAction, VmSpec, VmState
from blixard.model.vm_recovery import OldDiskOrigin, OldDiskRecord, RecoveryRecord
from blixard.model.volume import VolumeRecord
from blixard.scheduler.recovery.catch_up import plan_catch_up
from blixard.scheduler.recovery.findings import list_findings
from blixard.scheduler.recovery.plan import recovery_plan
from blixard.state import codec
from blixard.state.activities import node_activities
from blixard.state.activities.kinds import NodeAction
from blixard.state.apply import apply
from blixard.state.cluster import ClusterState
from blixard.state.descriptions.content import has_same_records
from blixard.state.descriptions.history import is_newer, with_gap
from blixard.state.nodes.state_restore import restored
from blixard.state.recovery.progress import begin_catch_up
from blixard.state.tables import vms as vm_table

NODES, SAVED, NOW = ("n1", "n2", "n3"), DataVersion(1, 10), DataVersion(2, 1000)
SPEC = VmSpec(
    name="db",
    disks=(DiskSpec(volume="data", size_mib=1),),
    nics=(NicSpec(mac="52:54:00:00:00:01"),),
)
DB = VmRecord(
    "db", "db-uuid", SPEC, "n1", "", "", ImageFormat.RAW, 1, report=VmReport(VmState.STOPPED)
)
DATA = VolumeRecord("data", "data-uuid", "n1", 1)


def disks(node: str, index: int, volume: VolumeRecord = DATA, **changes: object) -> FoundData:
    vm, volumes = replace(DB, node=node, **changes), (replace(volume, node=node),)
    description = Description("cluster", node, DataVersion(1, index), vm, volumes)
    return FoundData(DataRef(DataKind.VM, vm.uuid), "/disk", description=description)


def replica_of(data: FoundData) -> FoundData:
    return replace(data, ref=replace(data.ref, kind=DataKind.REPLICA))


class Recovery:
    """A restored state that has the VM db with its volume on n1."""

    def __init__(self, **tables: dict[str, object]) -> None:
        members = {
            n: MemberRecord(name=n, id=int(n[1]), role=MemberRole.VOTER, address="") for n in NODES
        }
        tables |= {"members": members, "volumes": {"data": DATA}}
        state = ClusterState(
            cluster_id="cluster",
            level=c.FEATURE_LEVEL,
            **{name: HashTrieMap(table) for name, table in tables.items()},
        )
        state = vm_table.with_nodes(state, HashTrieMap({n: NodeRecord(n) for n in NODES}))
        self.state = with_gap(begin_catch_up(restored(vm_table.put(state, DB)), SAVED), SAVED, 2)

    @property
    def db(self) -> VmRecord:
        return self.state.vms[DB.uuid]

    def commit(self, node: str, body: c.Body) -> Code | None:
        command = c.decode(c.encode(c.Command(c.FEATURE_LEVEL, 1, node, body)))
        state, outcome = apply(self.state, command)
        self.state = codec.decode(codec.encode(state))
        return outcome.code

    def update(self, new_name: str = "", **settings: object) -> None:
        spec, revision = replace(self.db.spec, **settings), self.db.revision
        body = c.ChangeVm(uuid=DB.uuid, expect_revision=revision, spec=spec, new_name=new_name)
        assert self.commit("n1", body) is None

    def dropped(self, uuid: str = DB.uuid) -> tuple[str, ...]:
        return self.state.record_origins[uuid].dropped_requests

    def plan(self, node: str, data: FoundData, **guests: Power) -> CatchUp | UndecidedData | None:
        findings = list_findings(node, "cluster", [data], {f"{n}-uuid": guests[n] for n in guests})
        return plan_catch_up(self.state, *findings) if findings else None

    def scan(self, node: str, data: FoundData, **guests: Power) -> None:
        if isinstance(plan := self.plan(node, data, **guests), CatchUp):
            assert self.commit(node, plan) is None
            assert self.plan(node, data, **guests) is None, "a repeated scan changes the state"
        undecided = (plan,) if isinstance(plan, UndecidedData) else ()
        assert self.commit(node, FinishScan(undecided=undecided)) is None
        assert is_newer(self.state, data.description, NOW) == bool(undecided)


@pytest.mark.parametrize("order", list(permutations(NODES)), ids="-".join)
def test_newest_copy_wins_in_every_order(order: tuple[str, ...]) -> None:
    found = {"n1": disks("n1", 5), "n2": disks("n2", 20, epoch=1), "n3": disks("n3", 30, epoch=2)}
    recovery = Recovery()
    for node in order:
        recovery.scan(node, found[node])
    assert (recovery.db.node, recovery.state.volumes["data"].node) == ("n3", "n3")
    assert recovery.db.spec == SPEC
    old_disks = sorted((old.node, *old.volumes) for old in recovery.state.old_disks.values())
    assert old_disks == [("n1", DATA.uuid), ("n2", DATA.uuid)]


@pytest.mark.parametrize("order", [("n1", "n2"), ("n2", "n1")], ids="-".join)
def test_disks_outrank_a_replica_that_has_seen_a_later_request(order: tuple[str, ...]) -> None:
    request = disks("n1", 30, replace(DATA, uuid="staged"), restoring=Restoring("id", "nas", "b"))
    found, recovery = {"n1": disks("n1", 20), "n2": replica_of(request)}, Recovery()
    for node in order:
        recovery.scan(node, found[node])
        assert not recovery.db.restoring
    assert (recovery.db.spec, recovery.state.volumes["data"].uuid) == (SPEC, DATA.uuid)


def test_vm_leaves_a_node_that_has_yet_to_set_its_former_root_disk_aside() -> None:
    origin = OldDiskOrigin(
        data_at_ms=0, pools={"": ""}, image_sha256="", disk_bytes=1, is_root_only=True
    )
    recovery = Recovery(
        old_disks={"old": OldDiskRecord("old", DB.uuid, "db", "n1", 0, origin=origin)}
    )
    recovery.state = vm_table.put(recovery.state, replace(recovery.db, root_epoch=1))
    recovery.commit("n1", FinishScan())
    recovery.scan("n2", disks("n2", 20, epoch=2))
    (old_disk,) = recovery.state.old_disks.values()
    assert (recovery.db.node, old_disk.volumes) == ("n2", {DATA.uuid: "data"})


def test_end_of_a_rebuild_is_described_so_that_no_blank_disk_hides_a_loss() -> None:
    finished = disks("n1", 20, root_epoch=1)
    pending = disks("n1", 20, root_epoch=1, root_disk_created=False)
    assert not has_same_records(pending.description, finished.description)
    assert Recovery().plan("n1", replace(finished, path="")) is None


def test_deletion_in_the_state_backup_does_not_skip_an_unfinished_restore() -> None:
    recovery, restoring = Recovery(), Restoring("id", "", "")
    recovery.state = vm_table.put(recovery.state, replace(recovery.db, deleting=True))
    recovery.scan("n1", disks("n1", 5, restoring=restoring))
    assert recovery.db.restoring == restoring


def test_described_requests_do_not_disturb_a_running_guest() -> None:
    recovery = Recovery(old_disks={"old": OldDiskRecord("old", DB.uuid, "db", "n2", 0)})
    returned = disks("n2", 20, power_generation=7, action=PowerAction.REVERT, report=VmReport())
    recovery.scan("n2", returned, db=Power.RUNNING)
    assert recovery.db.settled and recovery.db.power is Power.RUNNING
    assert recovery.state.restore_pause.running_vms == (DB.uuid,)
    assert not recovery.state.old_disks


def test_cleanup_of_an_interrupted_migration_spares_the_target_that_has_the_vm() -> None:
    migration = OperationRecord(
        "id", OperationKind.MIGRATE_VM, DB.uuid, "db", "n1", "n2", MigrationWay.LIVE
    )
    source, recovery = disks("n1", 9, moving="id"), Recovery()
    recovery.scan(
        "n1", replace(source, description=replace(source.description, migration=migration))
    )
    resumed = recovery.state.operations[recovery.db.moving]
    assert resumed.state is OperationState.TRANSFERRING and resumed.may_have_left and resumed.cancel
    recovery.scan("n2", disks("n2", 20, epoch=1), db=Power.RUNNING)
    assert recovery.db.node == "n2" and not recovery.state.operations["id"].leftovers


def test_newer_vm_takes_the_name_the_address_and_the_volume() -> None:
    recovery = Recovery()
    recovery.scan("n2", disks("n2", 20, uuid="new-uuid"))
    assert recovery.state.vm("db").uuid == "new-uuid" and recovery.state.vm("db").spec == SPEC
    assert recovery.db.spec == VmSpec(name="db-db-uuid")


def test_names_that_were_reused_since_the_restore_stay() -> None:
    recovery = Recovery()
    recovery.state = replace(recovery.state, record_origins=HashTrieMap())
    recovery.scan("n2", disks("n2", 20, replace(DATA, uuid="other"), uuid="new-uuid"))
    assert recovery.db.spec == SPEC and recovery.state.volumes["data"].uuid == DATA.uuid
    assert recovery.state.vm("db-new-uuid").spec.disks == (
        DiskSpec(volume="data-other", size_mib=1),
    )


def test_vm_that_was_started_since_the_restore_stays_in_use() -> None:
    recovery = Recovery()
    recovery.scan("n1", disks("n1", 5))
    recovery.state = vm_table.put(recovery.state, replace(recovery.db, power_generation=2))
    recovery.scan("n3", replica := replica_of(disks("n2", 20)))
    recovery.scan("n2", disks("n2", 21))
    (old_disk,) = recovery.state.old_disks.values()
    assert (recovery.db.node, old_disk.node, old_disk.origin.is_diverged) == ("n1", "n2", True)
    assert is_newer(recovery.state, replica.description, NOW)


def test_unusable_descriptions_change_nothing() -> None:
    recovery, found = Recovery(), disks("n2", 20)
    foreign = replace(found, description=replace(found.description, cluster_id="other"))
    assert recovery.plan("n2", foreign) is recovery.plan("n2", replace(found, path="")) is None
    pooled = disks("n2", 20, root_location=DiskLocation(pool="lost"))
    assert "needs pool lost" in recovery.plan("n2", pooled).reason


def test_outdated_and_unexpected_verdicts_are_refused() -> None:
    recovery = Recovery()
    outdated = recovery.plan("n2", disks("n2", 20))
    recovery.scan("n3", disks("n3", 30))
    assert recovery.commit("n2", outdated) is Code.CONFLICT
    assert recovery.commit("n3", recovery.plan("n3", disks("n3", 40))) is Code.PERMISSION_DENIED


def test_late_node_cleans_up_only_after_its_scan() -> None:
    recovery = Recovery()
    recovery.state = replace(recovery.state, restore_pause=None)
    assert node_activities.blocker(recovery.state, "n1", NodeAction.CLEAN_UP)
    recovery.scan("n1", disks("n1", 5))
    assert not node_activities.blocker(recovery.state, "n1", NodeAction.CLEAN_UP)


def test_shared_records_yield_to_changes_since_the_restore() -> None:
    def networks(**numbers: int) -> dict[str, NetworkRecord]:
        return {n: NetworkRecord(spec=NetworkSpec(name=n), number=numbers[n]) for n in numbers}

    recovery = Recovery(networks=networks(both=1, deleted=2))
    ours = HashTrieMap(networks(both=3))
    recovery.state = replace(recovery.state, networks=ours, last_network_number=3)
    theirs = tuple(networks(both=4, deleted=2, new=3).values())
    shared = SharedRecords(networks=theirs, last_network_number=4)
    description = Description("cluster", "n2", DataVersion(1, 20), shared=shared)
    recovery.scan("n2", FoundData(NODE_DATA, "/data", description=description))
    assert dict(recovery.state.networks.items()) == networks(both=3, new=5)


@pytest.mark.parametrize("is_scanned", [False, True])
def test_failover_of_which_its_node_has_no_trace_is_dropped(is_scanned: bool) -> None:
    returning = RecoveryRecord("n1", 1, 0, 0, old_disk="gone", awaits_old_disk=True)
    recovery = Recovery()
    if is_scanned:
        recovery.commit("n2", FinishScan())
    recovery.scan("n3", replica_of(disks("n2", 20, epoch=1, recovery=returning)))
    assert recovery.db.recovering is not is_scanned
    recovery.commit("n2", FinishScan())
    assert recovery.db.root_disk_created and not recovery.db.recovering


@pytest.mark.parametrize("is_rebuilt", [False, True])
def test_found_replica_is_listed_unless_it_has_a_former_root_disk(is_rebuilt: bool) -> None:
    spec, recovery = replace(SPEC, protect=Protect(copies=1)), Recovery()
    recovery.state = vm_table.put(recovery.state, replace(recovery.db, spec=spec))
    recovery.commit("n2", FinishScan(replicas={DB.uuid: StandbyRecord("n2", "checkpoint")}))
    recovery.scan("n1", disks("n1", 20, spec=spec, epoch=1, root_epoch=int(is_rebuilt)))
    recovery.commit("n3", FinishScan(replicas={DB.uuid: StandbyRecord("n3", "checkpoint")}))
    assert len(recovery.db.kept_standbys) == (0 if is_rebuilt else 2)


def test_updates_outlast_several_adoptions_unless_they_may_be_invalid() -> None:
    recovery = Recovery()
    recovery.update("renamed", vcpus=8, labels={"a": "ours"})
    recovery.scan("n2", replica_of(disks("n1", 20)))
    assert recovery.db.spec.vcpus == 8
    newest = replace(SPEC, max_vcpus=4, labels={"a": "theirs", "b": "theirs"})
    recovery.scan("n1", disks("n1", 30, spec=newest))
    assert recovery.db.spec == replace(newest, name="renamed", labels={"a": "ours", "b": "theirs"})
    assert recovery.dropped() == ("vcpus",)
    recovery.update(vcpus=4)
    assert not recovery.dropped()


def test_update_does_not_reach_the_vm_of_another_tenant() -> None:
    recovery = Recovery()
    recovery.update(description="ours")
    recovery.scan("n1", disks("n1", 20, tenant="other"))
    assert (recovery.db.spec, recovery.dropped()) == (SPEC, ("description",))


def test_vm_keeps_a_name_that_it_was_given_since_the_restore() -> None:
    recovery = Recovery()
    recovery.update("web")
    recovery.scan("n2", disks("n2", 20, uuid="new", name="web", spec=VmSpec(name="web")))
    assert {*recovery.state.vm_names} == {"web", "web-new"}


@pytest.mark.parametrize(
    "found",
    [
        disks("n2", 20),
        disks("n1", 20, tenant="other"),
        disks("n1", 20, name="web", spec=replace(SPEC, name="web")),
        disks("n1", 20, restoring=Restoring("id", "nas", "b")),
    ],
    ids=["moved", "transferred", "renamed", "restoring"],
)
def test_deletion_that_relied_on_the_outdated_record_is_dropped(found: FoundData) -> None:
    recovery = Recovery()
    assert recovery.commit("n1", c.DeleteVm(DB.uuid, True, 0)) is None
    recovery.scan(found.description.node, found)
    assert not recovery.db.deleting and recovery.dropped() == ("deletion",)


def test_volume_keeps_its_protection_and_lists_its_dropped_growth() -> None:
    recovery = Recovery()
    body = c.ChangeVolume(name="data", expect_revision=1, size_mib=2, deletion_protection=True)
    assert recovery.commit("n1", body) is None
    recovery.scan("n1", disks("n1", 20))
    assert recovery.state.volumes["data"].deletion_protection
    assert recovery.dropped(DATA.uuid) == ("size_mib",)


def test_plan_lists_a_split_brain_but_a_rehearsal_inherits_no_plan() -> None:
    old_disk = OldDiskRecord("old", DB.uuid, "db", "n2", 0, paths=("/disk",), split_brain_at_ms=1)
    recovery = Recovery(old_disks={"old": old_disk})
    recovery.scan("n1", disks("n1", 20))
    assert "old disk old may have writes" in recovery_plan(recovery.state, 0).undecided[0]
    assert recovery_plan(restored(recovery.state, rehearsal=True), 0) == RecoveryPlan()
