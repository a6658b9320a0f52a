"""Node capacity: which guests count, which commands are refused, and which never are."""

from __future__ import annotations

import cProfile
from typing import Any

import pytest
from msgspec import UNSET
from msgspec.structs import replace
from rpds import HashTrieMap

from blixard.model.errors import Code, Reason
from blixard.model.image import ImageFormat
from blixard.model.operation import (
    MigrationWay,
    OperationKind,
    OperationRecord,
    OperationState,
    Progress,
)
from blixard.model.placement import NodeLoad, PlacementRules, RoomRecord
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import ImageRecord, NodeRecord, Outcome, VmRecord, VmReport
from blixard.model.replicated.resource_usage import QEMU_MIB
from blixard.model.vm import Power, PowerAction, SnapshotState, VmSpec, VmState
from blixard.state.apply import apply
from blixard.state.cluster import ClusterState
from blixard.state.placement import capacity
from blixard.state.replay_levels import PLACEMENT_LEVEL

S = OperationState
SHA = "ab" * 32
GIB = 1 << 30
CAPACITY_MIB = 1024
"""The memory that a node offers to its guests."""


def node(name: str) -> NodeRecord:
    return NodeRecord(name=name, memory_mib=512 + CAPACITY_MIB, cpus=1)


def image(version: str, *holders: str, size_bytes: int = 1) -> ImageRecord:
    return ImageRecord(
        name="tiny",
        version=version,
        sha256=version * 64,
        format=ImageFormat.RAW,
        size_bytes=size_bytes,
        virtual_size_bytes=size_bytes,
        holders=holders,
    )


def empty(**rules: Any) -> ClusterState:
    """Return a cluster of two nodes without VMs. n1 has both images, and n2 only the first."""
    images = (image("1", "n1", "n2"), image("2", "n1", size_bytes=GIB))
    return ClusterState(
        cluster_id="c",
        level=c.FEATURE_LEVEL,
        nodes=HashTrieMap({name: node(name) for name in ("n1", "n2")}),
        images=HashTrieMap({item.key: item for item in images}),
        placement_rules=PlacementRules(**rules),
    )


def vm(name: str, memory_mib: int = 256, on: str = "n1", **overrides: Any) -> VmRecord:
    """Return the record of a VM whose desired state is running."""
    spec = VmSpec(name=name, image="tiny:1", memory_mib=memory_mib, vcpus=overrides.pop("vcpus", 1))
    version = overrides.pop("version", "1")
    values = {"power": Power.RUNNING, "power_generation": 1} | overrides
    return VmRecord(
        name=name,
        uuid=name,
        spec=spec,
        node=on,
        image=f"tiny:{version}",
        image_sha256=version * 64,
        image_format=ImageFormat.RAW,
        disk_bytes=1,
        **values,
    )


def propose(
    state: ClusterState, body: c.Body, proposer: str = "n1", level: int = c.FEATURE_LEVEL
) -> tuple[ClusterState, Outcome]:
    return apply(state, c.Command(level=level, at_ms=1, age_ms=1, proposer=proposer, body=body))


def apply_all(state: ClusterState, *bodies: c.Body, proposer: str = "n1") -> ClusterState:
    for body in bodies:
        state, outcome = propose(state, body, proposer)
        assert outcome.code is None, outcome
    return state


def refused(state: ClusterState, body: c.Body) -> Outcome:
    """Expect a refusal. A command that places a VM conflicts, so that another node is tried."""
    after, outcome = propose(state, body)
    placed = isinstance(body, c.CreateVm | c.ImportVm | c.BeginMigration)
    assert outcome.code is (Code.CONFLICT if placed else Code.RESOURCE_EXHAUSTED), outcome
    assert (after.vms, after.loads) == (state.vms, state.loads)
    assert outcome.reason == Reason.NODE_FULL
    return outcome


def report_state(state: ClusterState, name: str, power: VmState = VmState.RUNNING) -> ClusterState:
    """Report that the VM's node has applied the latest power request."""
    record = state.vms[name]
    report = VmReport(state=power, power_generation=record.power_generation)
    return apply_all(state, c.ReportVm(uuid=name, report=report), proposer=record.node)


def set_power(state: ClusterState, name: str, power: Power, **overrides: Any) -> c.ChangeVm:
    record = state.vms[name]
    spec = replace(record.spec, **overrides.pop("spec", {}))
    return c.ChangeVm(
        uuid=name, expect_revision=record.revision, spec=spec, power=power, **overrides
    )


def migrate(
    state: ClusterState, name: str, way: MigrationWay = MigrationWay.LIVE
) -> c.BeginMigration:
    record = state.vms[name]
    operation = OperationRecord(
        id=f"move-{name}",
        kind=OperationKind.MIGRATE_VM,
        vm=name,
        name=name,
        source=record.node,
        target="n2" if record.node == "n1" else "n1",
        way=way,
    )
    return c.BeginMigration(operation=operation, expect_revision=record.revision)


def memory(state: ClusterState) -> tuple[int, int]:
    """Return the memory in use on n1 and n2, without the QEMU overhead of a single guest."""
    used = (capacity.node_capacity(state, name).memory_mib for name in ("n1", "n2"))
    first, second = (max(0, mib - QEMU_MIB) for mib in used)
    return first, second


def test_guest_counts_while_it_runs() -> None:
    state = apply_all(empty(), c.CreateVm(vm=vm("a")))
    assert capacity.node_capacity(state, "n1") == NodeLoad(
        memory_mib=256 + QEMU_MIB, most_memory_mib=CAPACITY_MIB, vcpus=1, most_vcpus=16
    )
    state = report_state(state, "a")
    assert memory(state) == (256, 0)
    state = apply_all(state, set_power(state, "a", Power.STOPPED))
    assert memory(state) == (256, 0), "the guest is still running"
    state = report_state(state, "a", VmState.STOPPED)
    assert memory(state) == (0, 0)
    assert state.loads["n1"].stopped_mib == 256 + QEMU_MIB
    state = apply_all(state, set_power(state, "a", Power.RUNNING))
    assert memory(state) == (256, 0), "the guest is about to start"
    state = report_state(state, "a")
    deleted = apply_all(state, c.DeleteVm(uuid="a", stop_force=True, stop_timeout_seconds=0))
    assert memory(deleted) == (256, 0), "until its node has removed it"
    assert not apply_all(deleted, c.RemoveVm(uuid="a")).loads


@pytest.mark.parametrize("way", [MigrationWay.LIVE, MigrationWay.RESTART])
def test_migrating_guest_counts_on_both_nodes(way: MigrationWay) -> None:
    state = report_state(apply_all(empty(), c.CreateVm(vm=vm("a"))), "a")
    state = apply_all(state, migrate(state, "a", way))
    assert memory(state) == (256, 256)
    if way is MigrationWay.RESTART:
        state = report_state(state, "a", VmState.STOPPED)
        assert memory(state) == (256, 256), "stopped only for the migration"
    for proposer, to in (("n2", S.TRANSFERRING), ("n1", S.COMPLETING)):
        operation = state.operations["move-a"]
        step = c.AdvanceOperation(
            id=operation.id, seen=operation.state, state=to, turn=operation.turn
        )
        state = apply_all(state, step, proposer=proposer)
    assert memory(state) == (0, 256)


def test_guest_also_counts_on_its_home_node() -> None:
    state = report_state(apply_all(empty(), c.CreateVm(vm=vm("a", home="n2"))), "a")
    assert memory(state) == (256, 256)
    late = vm("b", 800, on="n2")
    assert "352 are in use, VM b needs 897" in refused(state, c.CreateVm(vm=late)).message
    state = apply_all(state, migrate(state, "a"))
    assert memory(state) == (256, 256), "counted once on n2"


def test_first_vm_to_return_gets_the_capacity() -> None:
    """n1 is the home node of more guests than fit on it."""
    state = apply_all(empty(), c.SetPlacementRules(rules=PlacementRules(enforced=False)))
    for name in "ab":
        state = report_state(
            apply_all(state, c.CreateVm(vm=vm(name, 600, on="n2", home="n1"))), name
        )
    state = apply_all(state, c.SetPlacementRules(rules=PlacementRules()))
    assert capacity.node_capacity(state, "n1").memory_mib == 2 * (600 + QEMU_MIB + 1)
    refused(state, c.CreateVm(vm=vm("c", 64)))
    state = apply_all(state, migrate(state, "a"))
    assert "697 are in use, VM b needs 697" in refused(state, migrate(state, "b")).message


def test_refusal_states_the_capacity_usage_and_need() -> None:
    state = report_state(apply_all(empty(), c.CreateVm(vm=vm("a", 600))), "a")
    outcome = refused(state, c.CreateVm(vm=vm("b", 512)))
    assert (outcome.message, outcome.field) == (
        "node n1 has a capacity of 1024 MiB: 697 are in use, VM b needs 609",
        "spec.memory_mib",
    )
    many = refused(state, c.CreateVm(vm=vm("b", 64, vcpus=16)))
    assert (many.message, many.field) == (
        "node n1 has a capacity of 16 virtual CPUs: 1 are in use, VM b needs 16",
        "spec.vcpus",
    )
    state = apply_all(state, c.CreateVm(vm=vm("b", 512, power=Power.STOPPED, power_generation=0)))
    state = report_state(state, "b", VmState.STOPPED)
    assert "VM b needs 609" in refused(state, set_power(state, "b", Power.RUNNING)).message
    state = apply_all(state, set_power(state, "b", Power.RUNNING, spec={"memory_mib": 128}))
    larger = set_power(state, "b", Power.RUNNING, spec={"memory_mib": 512})
    assert "VM b needs 609" in refused(state, larger).message
    there = apply_all(state, c.CreateVm(vm=vm("c", 800, on="n2")))
    full = refused(there, migrate(there, "a"))
    assert (full.message, full.field) == (
        "node n2 has a capacity of 1024 MiB: 897 are in use, VM a needs 697",
        "target_node_id",
    )


def test_revert_needs_capacity_for_the_memory_of_the_snapshot() -> None:
    state = report_state(apply_all(empty(), c.CreateVm(vm=vm("a", 600))), "a")
    revision = state.vms["a"].revision
    state = apply_all(state, c.CreateVmSnapshot(uuid="a", expect_revision=revision, name="s"))
    (taken,) = state.vms["a"].kept_snapshots
    ready = replace(taken, state=SnapshotState.READY, power=Power.RUNNING)
    state = apply_all(state, c.ReportVmSnapshot(uuid="a", seen=taken.state, snapshot=ready))
    state = report_state(
        apply_all(state, set_power(state, "a", Power.STOPPED)), "a", VmState.STOPPED
    )
    state = apply_all(state, set_power(state, "a", Power.RUNNING, spec={"memory_mib": 64}))
    state = apply_all(report_state(state, "a"), c.CreateVm(vm=vm("b", 512)))
    revert = c.RevertVm(
        uuid="a", expect_revision=state.vms["a"].revision, snapshot="s", power=Power.RUNNING
    )
    full = refused(state, revert)
    assert full.message.endswith("609 are in use, VM a needs 697")
    assert full.field == "snapshot"


def test_running_guest_is_not_refused_on_an_overcommitted_node() -> None:
    state = report_state(apply_all(empty(), c.CreateVm(vm=vm("a", 800))), "a")
    state = apply_all(state, c.SetPlacementRules(rules=PlacementRules(memory_per_mille=100)))
    apply_all(state, set_power(state, "a", Power.RUNNING))
    apply_all(state, set_power(state, "a", Power.RUNNING, action=PowerAction.RESTART))
    apply_all(state, set_power(state, "a", Power.PAUSED))
    apply_all(state, set_power(state, "a", Power.RUNNING, spec={"memory_mib": 512}))
    apply_all(state, set_power(state, "a", Power.RUNNING, spec={"description": "web"}))


def test_nothing_is_refused_if_capacity_is_not_enforced() -> None:
    state = apply_all(empty(enforced=False), c.CreateVm(vm=vm("a", 1500)))
    assert capacity.capacity_blocker(state, "n1", state.vms["a"]).endswith("VM a needs 1598")
    strict = empty()
    _, outcome = propose(strict, c.CreateVm(vm=vm("a", 1500)), level=PLACEMENT_LEVEL - 1)
    assert outcome.code is None, "the rules of older commands do not change"


def test_missing_images_need_disk_space() -> None:
    disk_report = c.ReportRoom(room=RoomRecord(node="n2", disk_mib=4000, free_mib=1300))
    state = apply_all(empty(), disk_report, proposer="n2")
    state = apply_all(state, c.CreateVm(vm=vm("a", 64, on="n2")))
    big = vm("b", 64, on="n2", version="2")
    state = apply_all(state, c.CreateVm(vm=big))  # 1024 of 1100
    apply_all(state, c.CreateVm(vm=replace(big, name="c", uuid="c")))  # the image is counted once
    other = replace(image("3", "n1", size_bytes=GIB // 8), sha256="3" * 64)
    state = replace(state, images=state.images.insert(other.key, other))
    full = refused(state, c.CreateVm(vm=vm("d", 64, on="n2", version="3")))
    assert (full.message, full.field) == (
        "the disk of node n2 has 76 MiB available: the files of VM d need 128",
        "spec.image",
    )


@pytest.mark.parametrize("version", ["1", "2"], ids=["image present", "image arriving"])
def test_cost_of_a_new_vm_does_not_grow_with_the_vms_being_created(version: str) -> None:
    def create(name: str) -> c.CreateVm:
        return c.CreateVm(vm=vm(name, 64, on="n2", version=version, power=Power.STOPPED))

    def function_calls(pending: int) -> int:
        disk_report = c.ReportRoom(room=RoomRecord(node="n2", disk_mib=4000, free_mib=1300))
        state = apply_all(empty(), disk_report, proposer="n2")
        state = apply_all(state, *(create(f"vm{number}") for number in range(pending)))
        with cProfile.Profile() as profile:
            apply_all(state, create("last"))
        return sum(entry.callcount for entry in profile.getstats())

    assert function_calls(200) < 1.5 * function_calls(2)


def test_files_of_a_migrating_vm_need_disk_space() -> None:
    disk_report = c.ReportRoom(room=RoomRecord(node="n2", disk_mib=1000, free_mib=250))
    state = apply_all(empty(), disk_report, proposer="n2")
    for name in "ab":
        state = report_state(apply_all(state, c.CreateVm(vm=vm(name, 64))), name)

    def migrate_with_files(name: str, mib: int) -> c.BeginMigration:
        begin = migrate(state, name)
        files = Progress(bytes_total=mib << 20)
        return replace(begin, operation=replace(begin.operation, progress=files))

    assert "has 200 MiB available" in refused(state, migrate_with_files("a", 201)).message
    state = apply_all(state, migrate_with_files("a", 150))
    assert "has 50 MiB available" in refused(state, migrate_with_files("b", 51)).message
    apply_all(state, migrate_with_files("b", 50))


def test_node_can_report_only_its_own_disk() -> None:
    disk_report = c.ReportRoom(room=RoomRecord(node="n2", disk_mib=1, free_mib=1))
    assert propose(empty(), disk_report)[1].code is Code.PERMISSION_DENIED
    assert propose(empty(), disk_report)[0].rooms.get("n2") is None
    assert vm("a").home is UNSET


@pytest.mark.parametrize("memory_mib", [1536, 800])
def test_upgrade_sets_overcommit_high_enough_for_existing_vms(memory_mib: int) -> None:
    """This includes a node with less memory than the default reservation for the host."""
    state = replace(empty(), level=PLACEMENT_LEVEL - 1)
    here = replace(node("n1"), memory_mib=memory_mib, level=PLACEMENT_LEVEL)
    state = replace(state, nodes=state.nodes.remove("n2").insert("n1", here))
    off = {"power": Power.STOPPED, "power_generation": 0}
    for name in "abcd":
        create = c.CreateVm(vm=vm(name, 700, vcpus=6, **({} if name == "a" else off)))
        state, outcome = propose(state, create, level=state.level)
        assert outcome.code is None, outcome
    body = c.ActivateLevel(level=PLACEMENT_LEVEL)
    state, _ = propose(state, body, level=state.level)
    rules = state.placement_rules
    assert not rules.enforced
    assert (rules.cpus_per_mille, state.level) == (24_000, PLACEMENT_LEVEL)
    state = apply_all(state, c.SetPlacementRules(rules=replace(rules, enforced=True)))
    for name in "bcd":
        state = apply_all(
            report_state(state, name, VmState.STOPPED), set_power(state, name, Power.RUNNING)
        )
    load = capacity.node_capacity(state, "n1")
    assert load.vcpus == load.most_vcpus == 24
    assert 0 <= load.most_memory_mib - load.memory_mib < 2
    refused(state, c.CreateVm(vm=vm("e", 64)))
    lenient = apply_all(state, c.SetPlacementRules(rules=rules))
    one_more = c.CreateVm(vm=vm("e", 64))
    after = apply_all(lenient, one_more)
    memory_warning, vcpus = capacity.warnings(lenient, after, one_more)
    assert memory_warning.endswith("VM e needs 160")
    assert vcpus == "node n1 has a capacity of 24 virtual CPUs: 24 are in use, VM e needs 1"
    assert capacity.warnings(lenient, after, set_power(after, "a", Power.RUNNING)) == ()


def test_upgrade_of_an_empty_cluster_keeps_the_default_ratios() -> None:
    state = replace(empty(), level=PLACEMENT_LEVEL - 1)
    assert capacity.initial_rules(state) == PlacementRules(enforced=False)
