"""How full nodes may be: what counts, what is refused, and what never is."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec import UNSET
from msgspec.structs import replace
from rpds import HashTrieMap

from blixard.model import command as c
from blixard.model.errors import Code
from blixard.model.image import ImageFormat
from blixard.model.operation import (
    MigrationWay,
    OperationKind,
    OperationRecord,
    OperationState,
    Progress,
)
from blixard.model.placement import NodeLoad, PlacementRules, RoomRecord
from blixard.model.record import ImageRecord, NodeRecord, Outcome, VmRecord, VmReport
from blixard.model.taken import QEMU_MIB
from blixard.model.vm import Power, PowerAction, SnapshotState, VmSpec, VmState
from blixard.state.apply import apply
from blixard.state.cluster import ClusterState
from blixard.state.placement import capacity

S = OperationState
SHA = "ab" * 32
GIB = 1 << 30
ROOM = 1024
"""What a node gives its guests."""


def node(name: str) -> NodeRecord:
    return NodeRecord(name=name, memory_mib=512 + ROOM, cpus=1)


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
    """Two nodes, and images of which n2 has one."""
    images = (image("1", "n1", "n2"), image("2", "n1", size_bytes=GIB))
    return ClusterState(
        cluster_id="c",
        level=c.FEATURE_LEVEL,
        nodes=HashTrieMap({name: node(name) for name in ("n1", "n2")}),
        images=HashTrieMap({one.key: one for one in images}),
        placement_rules=PlacementRules(**rules),
    )


def vm(name: str, memory_mib: int = 256, on: str = "n1", **more: Any) -> VmRecord:
    """One that is to run."""
    spec = VmSpec(name=name, image="tiny:1", memory_mib=memory_mib, vcpus=more.pop("vcpus", 1))
    version = more.pop("version", "1")
    values = {"power": Power.RUNNING, "power_generation": 1} | more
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


def say(
    state: ClusterState, body: c.Body, proposer: str = "n1", level: int = c.FEATURE_LEVEL
) -> tuple[ClusterState, Outcome]:
    return apply(state, c.Command(level=level, at_ms=1, age_ms=1, proposer=proposer, body=body))


def told(state: ClusterState, *bodies: c.Body, proposer: str = "n1") -> ClusterState:
    for body in bodies:
        state, outcome = say(state, body, proposer)
        assert outcome.code is None, outcome
    return state


def refused(state: ClusterState, body: c.Body) -> Outcome:
    """Who places a VM decides again: there may be room elsewhere."""
    after, outcome = say(state, body)
    placed = isinstance(body, c.CreateVm | c.ImportVm | c.BeginMigration)
    assert outcome.code is (Code.CONFLICT if placed else Code.RESOURCE_EXHAUSTED), outcome
    assert (after.vms, after.loads) == (state.vms, state.loads)
    return outcome


def seen(state: ClusterState, name: str, power: VmState = VmState.RUNNING) -> ClusterState:
    """The VM's node has carried out its newest order."""
    record = state.vms[name]
    report = VmReport(state=power, power_generation=record.power_generation)
    return told(state, c.ReportVm(uuid=name, report=report), proposer=record.node)


def order(state: ClusterState, name: str, power: Power, **more: Any) -> c.ChangeVm:
    record = state.vms[name]
    spec = replace(record.spec, **more.pop("spec", {}))
    return c.ChangeVm(uuid=name, expect_revision=record.revision, spec=spec, power=power, **more)


def move(state: ClusterState, name: str, way: MigrationWay = MigrationWay.LIVE) -> c.BeginMigration:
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
    """What is taken on n1 and n2, without what QEMU takes for the one guest of these tests."""
    taken = (capacity.node_capacity(state, name).memory_mib for name in ("n1", "n2"))
    one, two = (max(0, mib - QEMU_MIB) for mib in taken)
    return one, two


def test_a_guest_counts_while_it_is_on() -> None:
    state = told(empty(), c.CreateVm(vm=vm("a")))
    assert capacity.node_capacity(state, "n1") == NodeLoad(
        memory_mib=256 + QEMU_MIB, most_memory_mib=ROOM, vcpus=1, most_vcpus=16
    )
    state = seen(state, "a")
    assert memory(state) == (256, 0)
    state = told(state, order(state, "a", Power.STOPPED))
    assert memory(state) == (256, 0), "it is still on"
    state = seen(state, "a", VmState.STOPPED)
    assert memory(state) == (0, 0)
    assert state.loads["n1"].stopped_mib == 256 + QEMU_MIB
    state = told(state, order(state, "a", Power.RUNNING))
    assert memory(state) == (256, 0), "it is about to be"
    state = seen(state, "a")
    deleted = told(state, c.DeleteVm(uuid="a", stop_force=True, stop_timeout_seconds=0))
    assert memory(deleted) == (256, 0), "until its node has removed it"
    assert not told(deleted, c.RemoveVm(uuid="a")).loads


@pytest.mark.parametrize("way", [MigrationWay.LIVE, MigrationWay.RESTART])
def test_a_guest_counts_where_it_goes_as_well(way: MigrationWay) -> None:
    state = seen(told(empty(), c.CreateVm(vm=vm("a"))), "a")
    state = told(state, move(state, "a", way))
    assert memory(state) == (256, 256)
    if way is MigrationWay.RESTART:
        state = seen(state, "a", VmState.STOPPED)
        assert memory(state) == (256, 256), "it is off for its move alone"
    for proposer, to in (("n2", S.TRANSFERRING), ("n1", S.COMPLETING)):
        one = state.operations["move-a"]
        step = c.AdvanceOperation(id=one.id, seen=one.state, state=to, turn=one.turn)
        state = told(state, step, proposer=proposer)
    assert memory(state) == (0, 256)


def test_a_guest_counts_at_its_home() -> None:
    state = seen(told(empty(), c.CreateVm(vm=vm("a", home="n2"))), "a")
    assert memory(state) == (256, 256)
    late = vm("b", 800, on="n2")
    assert "352 are taken, VM b needs 897" in refused(state, c.CreateVm(vm=late)).message
    state = told(state, move(state, "a"))
    assert memory(state) == (256, 256), "once"


def test_who_returns_first_has_the_room() -> None:
    """More guests have their home on n1 than fit there."""
    state = told(empty(), c.SetPlacementRules(rules=PlacementRules(enforced=False)))
    for name in "ab":
        state = seen(told(state, c.CreateVm(vm=vm(name, 600, on="n2", home="n1"))), name)
    state = told(state, c.SetPlacementRules(rules=PlacementRules()))
    assert capacity.node_capacity(state, "n1").memory_mib == 2 * (600 + QEMU_MIB + 1)
    refused(state, c.CreateVm(vm=vm("c", 64)))
    state = told(state, move(state, "a"))
    assert "697 are taken, VM b needs 697" in refused(state, move(state, "b")).message


def test_what_does_not_fit_is_refused_with_the_sum() -> None:
    state = seen(told(empty(), c.CreateVm(vm=vm("a", 600))), "a")
    told_ = refused(state, c.CreateVm(vm=vm("b", 512)))
    assert (told_.message, told_.field) == (
        "node n1 gives its guests 1024 MiB: 697 are taken, VM b needs 609",
        "spec.memory_mib",
    )
    many = refused(state, c.CreateVm(vm=vm("b", 64, vcpus=16)))
    assert (many.message, many.field) == (
        "node n1 gives its guests 16 virtual CPUs: 1 are taken, VM b needs 16",
        "spec.vcpus",
    )
    state = told(state, c.CreateVm(vm=vm("b", 512, power=Power.STOPPED, power_generation=0)))
    state = seen(state, "b", VmState.STOPPED)
    assert "VM b needs 609" in refused(state, order(state, "b", Power.RUNNING)).message
    state = told(state, order(state, "b", Power.RUNNING, spec={"memory_mib": 128}))
    larger = order(state, "b", Power.RUNNING, spec={"memory_mib": 512})
    assert "VM b needs 609" in refused(state, larger).message
    there = told(state, c.CreateVm(vm=vm("c", 800, on="n2")))
    full = refused(there, move(there, "a"))
    assert (full.message, full.field) == (
        "node n2 gives its guests 1024 MiB: 897 are taken, VM a needs 697",
        "target_node_id",
    )


def test_a_revert_needs_room_for_the_memory_that_comes_back() -> None:
    state = seen(told(empty(), c.CreateVm(vm=vm("a", 600))), "a")
    revision = state.vms["a"].revision
    state = told(state, c.CreateVmSnapshot(uuid="a", expect_revision=revision, name="s"))
    (taken,) = state.vms["a"].kept_snapshots
    ready = replace(taken, state=SnapshotState.READY, power=Power.RUNNING)
    state = told(state, c.ReportVmSnapshot(uuid="a", seen=taken.state, snapshot=ready))
    state = seen(told(state, order(state, "a", Power.STOPPED)), "a", VmState.STOPPED)
    state = told(state, order(state, "a", Power.RUNNING, spec={"memory_mib": 64}))
    state = told(seen(state, "a"), c.CreateVm(vm=vm("b", 512)))
    revert = c.RevertVm(
        uuid="a", expect_revision=state.vms["a"].revision, snapshot="s", power=Power.RUNNING
    )
    full = refused(state, revert)
    assert full.message.endswith("609 are taken, VM a needs 697")
    assert full.field == "snapshot"


def test_a_guest_that_is_on_is_never_refused_its_start() -> None:
    state = seen(told(empty(), c.CreateVm(vm=vm("a", 800))), "a")
    state = told(state, c.SetPlacementRules(rules=PlacementRules(memory_per_mille=100)))
    told(state, order(state, "a", Power.RUNNING))
    told(state, order(state, "a", Power.RUNNING, action=PowerAction.RESTART))
    told(state, order(state, "a", Power.PAUSED))
    told(state, order(state, "a", Power.RUNNING, spec={"memory_mib": 512}))
    told(state, order(state, "a", Power.RUNNING, spec={"description": "web"}))


def test_without_a_limit_nothing_is_refused() -> None:
    state = told(empty(enforced=False), c.CreateVm(vm=vm("a", 1500)))
    assert capacity.capacity_blocker(state, "n1", state.vms["a"]).endswith("VM a needs 1598")
    strict = empty()
    _, outcome = say(strict, c.CreateVm(vm=vm("a", 1500)), level=c.PLACEMENT_LEVEL - 1)
    assert outcome.code is None, "the rules of older commands do not change"


def test_a_disk_has_room_for_what_is_missing_there() -> None:
    room = c.ReportRoom(room=RoomRecord(node="n2", disk_mib=4000, free_mib=1300))
    state = told(empty(), room, proposer="n2")
    state = told(state, c.CreateVm(vm=vm("a", 64, on="n2")))
    big = vm("b", 64, on="n2", version="2")
    state = told(state, c.CreateVm(vm=big))  # 1024 of 1100
    told(state, c.CreateVm(vm=replace(big, name="c", uuid="c")))  # the image comes once
    other = replace(image("3", "n1", size_bytes=GIB // 8), sha256="3" * 64)
    state = replace(state, images=state.images.insert(other.key, other))
    full = refused(state, c.CreateVm(vm=vm("d", 64, on="n2", version="3")))
    assert (full.message, full.field) == (
        "the disk of node n2 has 76 MiB for more: the files of VM d need 128",
        "spec.image",
    )


def test_a_disk_has_room_for_the_files_that_a_vm_brings() -> None:
    room = c.ReportRoom(room=RoomRecord(node="n2", disk_mib=1000, free_mib=250))
    state = told(empty(), room, proposer="n2")
    for name in "ab":
        state = seen(told(state, c.CreateVm(vm=vm(name, 64))), name)

    def bringing(name: str, mib: int) -> c.BeginMigration:
        begin = move(state, name)
        files = Progress(bytes_total=mib << 20)
        return replace(begin, operation=replace(begin.operation, progress=files))

    assert "has 200 MiB for more" in refused(state, bringing("a", 201)).message
    state = told(state, bringing("a", 150))
    assert "has 50 MiB for more" in refused(state, bringing("b", 51)).message
    told(state, bringing("b", 50))


def test_only_a_node_itself_tells_of_its_disk() -> None:
    room = c.ReportRoom(room=RoomRecord(node="n2", disk_mib=1, free_mib=1))
    assert say(empty(), room)[1].code is Code.PERMISSION_DENIED
    assert say(empty(), room)[0].rooms.get("n2") is None
    assert vm("a").home is UNSET


@pytest.mark.parametrize("memory_mib", [1536, 800])
def test_an_upgrade_makes_room_for_all_that_there_is(memory_mib: int) -> None:
    """Also on a node that has less memory than is usually its own."""
    state = replace(empty(), level=c.PLACEMENT_LEVEL - 1)
    here = replace(node("n1"), memory_mib=memory_mib, level=c.PLACEMENT_LEVEL)
    state = replace(state, nodes=state.nodes.remove("n2").insert("n1", here))
    off = {"power": Power.STOPPED, "power_generation": 0}
    for name in "abcd":
        made = c.CreateVm(vm=vm(name, 700, vcpus=6, **({} if name == "a" else off)))
        state, outcome = say(state, made, level=state.level)
        assert outcome.code is None, outcome
    body = c.ActivateLevel(level=c.PLACEMENT_LEVEL)
    state, _ = say(state, body, level=state.level)
    rules = state.placement_rules
    assert not rules.enforced
    assert (rules.cpus_per_mille, state.level) == (24_000, c.PLACEMENT_LEVEL)
    state = told(state, c.SetPlacementRules(rules=replace(rules, enforced=True)))
    for name in "bcd":
        state = told(seen(state, name, VmState.STOPPED), order(state, name, Power.RUNNING))
    load = capacity.node_capacity(state, "n1")
    assert load.vcpus == load.most_vcpus == 24
    assert 0 <= load.most_memory_mib - load.memory_mib < 2
    refused(state, c.CreateVm(vm=vm("e", 64)))
    lenient = told(state, c.SetPlacementRules(rules=rules))
    one_more = c.CreateVm(vm=vm("e", 64))
    after = told(lenient, one_more)
    memory_, vcpus = capacity.warnings(lenient, after, one_more)
    assert memory_.endswith("VM e needs 160")
    assert vcpus == "node n1 gives its guests 24 virtual CPUs: 24 are taken, VM e needs 1"
    assert capacity.warnings(lenient, after, order(after, "a", Power.RUNNING)) == ()


def test_an_empty_cluster_that_is_upgraded_keeps_the_usual_rules() -> None:
    state = replace(empty(), level=c.PLACEMENT_LEVEL - 1)
    assert capacity.initial_rules(state) == PlacementRules(enforced=False)
