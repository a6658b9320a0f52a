"""Planning drains and returns: targets, order, and the warnings before the first migration."""

from __future__ import annotations

from collections import Counter
from typing import Any

import pytest
from msgspec import UNSET
from msgspec.structs import replace
from rpds import HashTrieMap

from blixard.hypervisor.fake.domains import FACTS
from blixard.model.errors import BlixardError, Code
from blixard.model.maintenance import MaintenanceLock
from blixard.model.operation import (
    MigrationWay,
    OperationKind,
    OperationRecord,
    OperationState,
    PlannedWay,
    PlanRecord,
    StepRecord,
    StepState,
    Unmovable,
)
from blixard.model.placement import CordonRecord, PlacementSpec, RoomRecord
from blixard.model.replicated import commands as c
from blixard.model.requests import Returning
from blixard.model.vm import Power, VmState
from blixard.scheduler.drain.balance_plan import plan_rebalance
from blixard.scheduler.drain.batch import BatchOptions, BatchPlan, VmMeasurement
from blixard.scheduler.drain.drain import plan_drain
from blixard.scheduler.drain.move_back import plan_return
from blixard.state.cluster import ClusterState
from blixard.state.tables import vms as vm_table
from tests.scheduler.placement import test_placement
from tests.scheduler.placement.test_placement import with_vms


def cluster(*nodes: str) -> ClusterState:
    """Nodes of 8 GiB, which have the same CPU."""
    return test_placement.cluster(*nodes, offer=FACTS.offer)


def vm_names(node: str, count: int) -> dict[str, str]:
    """Map `count` VM names, derived from the node's name, to the node."""
    return {f"{node}{number}": node for number in range(count)}


def with_vm_fields(state: ClusterState, name: str, **fields: Any) -> ClusterState:
    vm = state.vm(name)
    assert vm is not None
    return vm_table.put(state, replace(vm, **fields))


def steps(planned: BatchPlan) -> dict[str, StepRecord]:
    assert isinstance(planned.body, c.BeginPlan)
    plan = planned.body.operation.plan
    assert plan is not UNSET
    return {step.name: step for step in plan.steps}


def test_each_target_accounts_for_the_vms_planned_earlier() -> None:
    """A node of 8 GiB fits 7 VMs of 1 GiB, including QEMU's overhead."""
    state = with_vms(cluster("a", "b", "c"), vm_names("a", 7) | vm_names("b", 4) | vm_names("c", 3))
    planned = plan_drain(state, "a", BatchOptions())
    assert Counter(step.target for step in steps(planned).values()) == {"b": 3, "c": 4}
    full = with_vms(state, {"x": "b"})
    with pytest.raises(BlixardError) as caught:
        plan_drain(full, "a", BatchOptions())
    assert (caught.value.code, caught.value.field) == (Code.FAILED_PRECONDITION, "unmovable")
    message = caught.value.message
    assert message.startswith("node a cannot be drained, and no migration was started: ")
    assert "was started: no other node" in message
    assert message.count("no other node can take VM a") == 1
    assert "node b has a capacity of 8192 MiB" in message
    assert "node c has a capacity of 8192 MiB" in message


def test_largest_vms_migrate_first_and_pinned_vms_after_others_of_their_size() -> None:
    state = with_vms(cluster("a", "b"), {"small": "a", "home": "a", "none": "a"})
    state = with_vms(state, {"large": "a"}, memory_mib=2048)
    state = with_vm_fields(with_vms(state, {"tiny": "a"}, memory_mib=64), "home", home="a")
    assert list(steps(plan_drain(state, "a", BatchOptions()))) == [
        *("large", "none", "small"),
        *("home", "tiny"),
    ]


@pytest.mark.parametrize(
    ("unmovable", "way", "state"),
    [
        (Unmovable.SHUT_DOWN, PlannedWay.SHUT_DOWN, StepState.WAITING),
        (Unmovable.LEAVE, PlannedWay.LEAVE, StepState.DONE),
    ],
)
def test_unmigratable_vm_is_shut_down_or_left(
    unmovable: Unmovable, way: PlannedWay, state: StepState
) -> None:
    initial = with_vms(cluster("a", "b"), {"free": "a", "held": "a"})
    options = BatchOptions(
        measurements={"u-held": VmMeasurement(live_blocker="it has a device of its host")}
    )
    found = steps(plan_drain(initial, "a", options, unmovable=unmovable))
    assert (found["free"].way, found["free"].target) == (PlannedWay.LIVE, "b")
    blocked = found["held"]
    assert (blocked.way, blocked.state, blocked.target) == (way, state, "")
    assert blocked.reason == "VM held cannot be live-migrated: it has a device of its host"


def test_drain_warns_if_another_node_failure_would_exceed_capacity() -> None:
    state = with_vms(cluster("a", "b", "c"), vm_names("a", 3) | vm_names("b", 3) | vm_names("c", 1))
    assert plan_drain(state, "a", BatchOptions()).warnings == ()
    state = with_vms(cluster("a", "b", "c"), vm_names("a", 3) | vm_names("b", 4) | vm_names("c", 1))
    (warning,) = plan_drain(state, "a", BatchOptions()).warnings
    assert warning.startswith(
        "while node a is drained, the guests of node c would not fit on other nodes"
    )
    assert (
        plan_drain(with_vms(cluster("a", "b"), vm_names("a", 1)), "a", BatchOptions()).warnings
        == ()
    )


def test_vms_with_affinity_get_the_same_target() -> None:
    rule = PlacementSpec(together=("shop",))
    state = with_vms(cluster("a", "b", "c"), {"web": "a", "db": "a"}, placement=rule)
    for planned in (
        plan_drain(state, "a", BatchOptions()),
        plan_drain(with_vms(state, vm_names("b", 1) | vm_names("c", 2)), "a", BatchOptions()),
    ):
        assert len({step.target for step in steps(planned).values()}) == 1


def test_stopped_vms_stay_unless_all_vms_is_set() -> None:
    state = with_vms(cluster("a", "b"), {"on": "a", "off": "a"})
    vm = state.vm("off")
    assert vm is not None
    off = replace(vm.report, state=VmState.STOPPED)
    state = with_vm_fields(state, "off", power=Power.STOPPED, report=off)
    planned = plan_drain(state, "a", BatchOptions())
    assert (list(steps(planned)), planned.warnings) == (
        ["on"],
        ("VM off is stopped and stays on the node",),
    )
    all_vms = plan_drain(state, "a", BatchOptions(), all_vms=True)
    assert (steps(all_vms)["off"].way, all_vms.warnings) == (PlannedWay.OFFLINE, ())
    state = with_vm_fields(state, "on", node="b")
    assert plan_drain(state, "a", BatchOptions(), reason="disk").body == c.CordonNode(
        node="a", reason="disk"
    )


def test_starting_and_migrating_vms_are_included_in_the_plan() -> None:
    """One VM is starting, one is migrating from b, and one is migrating to b."""
    state = with_vms(cluster("a", "b", "c"), {"starts": "a", "comes": "b", "goes": "a"})
    state = with_vm_fields(state, "starts", power_generation=2)
    for name, source, target in (("comes", "b", "a"), ("goes", "a", "b")):
        migration = OperationRecord(
            id=name,
            kind=OperationKind.MIGRATE_VM,
            vm=f"u-{name}",
            name=name,
            source=source,
            target=target,
            way=MigrationWay.LIVE,
        )
        state = replace(state, operations=state.operations.insert(name, migration))
        state = with_vm_fields(state, name, moving=name)
    found = steps(plan_drain(state, "a", BatchOptions()))
    assert {name: step.way for name, step in found.items()} == dict.fromkeys(
        ("comes", "goes", "starts"), PlannedWay.LIVE
    )


def drained(state: ClusterState, node: str, **migrated: str) -> ClusterState:
    """Return the state after a completed drain that migrated the VMs to the given nodes."""
    done = tuple(
        StepRecord(vm=f"u-{vm}", name=vm, way=PlannedWay.LIVE, target=to, state=StepState.DONE)
        for vm, to in migrated.items()
    )
    operation = OperationRecord(
        id="old",
        kind=OperationKind.DRAIN_NODE,
        vm="",
        name="",
        source=node,
        target="",
        way=MigrationWay.LIVE,
        state=OperationState.COMPLETED,
        plan=PlanRecord(steps=done),
    )
    return replace(state, operations=state.operations.insert("old", operation))


def test_vms_return_to_their_home_or_their_original_node() -> None:
    state = with_vms(
        cluster("a", "b", "c"), {"pinned": "b", "moved": "c", "other": "c", "far": "b"}
    )
    state = with_vm_fields(with_vm_fields(state, "pinned", home="a"), "far", home="c")
    state = drained(state, "a", pinned="b", moved="c", far="b")
    pinned, every = (
        plan_return(state, "a", BatchOptions()),
        plan_return(state, "a", BatchOptions(), Returning.ALL),
    )
    assert {name: step.target for name, step in steps(pinned).items()} == {"pinned": "a"}
    assert list(steps(every)) == ["pinned", "moved"], "far has another home"
    cordoned = replace(state, cordons=state.cordons.insert("a", CordonRecord(node="a")))
    with pytest.raises(BlixardError, match="uncordon"):
        plan_return(cordoned, "a", BatchOptions())
    assert plan_return(state, "b", BatchOptions()) == BatchPlan(None)


def test_return_warns_about_blocked_vms_and_migrates_the_others() -> None:
    state = with_vms(cluster("a", "b"), {"one": "b", "held": "b"})
    for name in ("one", "held"):
        state = with_vm_fields(state, name, home="a")
    options = BatchOptions(measurements={"u-held": VmMeasurement(live_blocker="it has a snapshot")})
    planned = plan_return(state, "a", options)
    found = steps(planned)
    assert (found["one"].target, found["held"].way) == ("a", PlannedWay.LEAVE)
    reason = "VM held cannot be live-migrated: it has a snapshot"
    assert planned.warnings == (f"VM held stays on node b: {reason}",)
    assert isinstance(planned.body, c.BeginPlan)
    assert planned.body.operation.notes == planned.warnings


def test_vm_that_does_not_fit_is_left_out_of_a_return() -> None:
    state = with_vms(cluster("a", "b", "c"), vm_names("a", 5) | {"one": "b", "two": "b"})
    state = with_vms(state, {"large": "b"}, memory_mib=4096)
    for name in ("one", "two", "large"):
        state = with_vm_fields(state, name, home="a")
    planned = plan_return(state, "a", BatchOptions())
    found = {name: step.way for name, step in steps(planned).items()}
    assert found == {"large": PlannedWay.LEAVE, "one": PlannedWay.LIVE, "two": PlannedWay.LIVE}
    assert "VM large stays on node b: node a has a capacity of 8192 MiB" in planned.warnings[0]


def test_return_can_uncordon_the_node_in_the_same_command() -> None:
    state = with_vm_fields(with_vms(cluster("a", "b"), {"one": "b"}), "one", home="a")
    state = replace(state, cordons=state.cordons.insert("a", CordonRecord(node="a")))
    planned = plan_return(state, "a", BatchOptions(), uncordon=True)
    assert isinstance(planned.body, c.BeginPlan)
    assert (planned.body.uncordon, steps(planned)["one"].target) == (True, "a")
    initial = with_vm_fields(state, "one", node="a")
    assert plan_return(initial, "a", BatchOptions(), uncordon=True).body == c.UncordonNode(node="a")


def test_rebalance_is_refused_while_a_node_is_drained() -> None:
    state = with_vms(cluster("a", "b"), vm_names("a", 6))
    found = steps(plan_rebalance(state, BatchOptions(), 2))
    assert [step.target for step in found.values()] == ["b", "b"]
    options = BatchOptions(
        measurements={f"u-a{number}": VmMeasurement(live_blocker="no") for number in range(5)},
        excluded_nodes={"u-a5": frozenset({"b"})},
    )
    assert plan_rebalance(state, options) == BatchPlan(None)
    manual_cordon = CordonRecord(node="c")
    state = with_vms(cluster("a", "b", "c"), vm_names("a", 6))
    state = replace(state, cordons=state.cordons.insert("c", manual_cordon))
    assert set(steps(plan_rebalance(state, BatchOptions()))) < set(vm_names("a", 6))
    drained = replace(manual_cordon, operation="old")
    state = replace(state, cordons=state.cordons.insert("c", drained))
    with pytest.raises(BlixardError, match="node c was drained, and its VMs have yet to return"):
        plan_rebalance(state, BatchOptions())


def test_drain_accounts_for_disk_space() -> None:
    """Each target has 25 GiB free and reserves 5 GiB. Each VM needs 8 GiB."""
    state = with_vms(cluster("a", "b", "c"), vm_names("a", 5))
    rooms = {name: RoomRecord(node=name, disk_mib=100 * 1024, free_mib=25 * 1024) for name in "bc"}
    state = replace(state, rooms=HashTrieMap(rooms))
    sizes = {f"u-a{number}": VmMeasurement(bytes=8 << 30) for number in range(4)}
    planned = plan_drain(state, "a", BatchOptions(measurements=sizes))
    targets = [step.target for name, step in steps(planned).items() if name != "a4"]
    assert Counter(targets) == {"b": 2, "c": 2}
    too_large = BatchOptions(measurements={**sizes, "u-a4": VmMeasurement(bytes=8 << 30)})
    with pytest.raises(BlixardError, match=r"VM a4: .*has 4 GiB of disk space .* VM needs 8"):
        plan_drain(state, "a", too_large)


def test_drain_avoids_and_names_the_nodes_of_the_maintenance_lock() -> None:
    state = with_vms(cluster("a", "b", "c"), vm_names("a", 2))
    assert {step.target for step in steps(plan_drain(state, "a", BatchOptions())).values()} == {
        "b",
        "c",
    }
    state = replace(state, maintenance_lock=MaintenanceLock(owner="alice", nodes=("c",)))
    planned = plan_drain(state, "a", BatchOptions())
    assert {step.target for step in steps(planned).values()} == {"b"}
    (warning,) = planned.warnings
    assert warning.startswith("alice holds the maintenance lock for c: do not take the host of a")
    assert plan_drain(state, "b", BatchOptions()).warnings
    assert plan_drain(state, "c", BatchOptions())[1:] == (
        (),
        ("alice holds the maintenance lock for c",),
    )

    state = replace(state, cordons=HashTrieMap({"b": CordonRecord(node="b")}))
    assert "only node c can take VMs a0, a1" in plan_drain(state, "a", BatchOptions()).warnings[-1]


@pytest.mark.parametrize(
    ("first_result", "hours_between", "stays_cordoned", "returning"),
    [
        (OperationState.CANCELLED, 1, False, ["early", "late"]),
        (OperationState.FAILED, 100, True, ["early", "late"]),
        (OperationState.COMPLETED, 1, True, ["early", "late"]),
        (OperationState.COMPLETED, 1, False, ["late"]),
        (OperationState.CANCELLED, 100, False, ["late"]),
    ],
)
def test_return_covers_all_drains_of_one_maintenance(
    first_result: OperationState, hours_between: int, stays_cordoned: bool, returning: list[str]
) -> None:
    state = drained(with_vms(cluster("a", "b"), {"early": "b", "late": "a"}), "a", early="b")
    first = replace(state.operations["old"], state=first_result, created_at_ms=10, since_ms=20)
    if stays_cordoned:
        cordons = state.cordons.insert("a", CordonRecord(node="a", since_ms=10))
        state = replace(state, cordons=cordons)
    planned = plan_drain(replace(state, level=c.FEATURE_LEVEL), "a", BatchOptions()).body.operation
    second = replace(
        planned,
        id="new",
        state=OperationState.COMPLETED,
        created_at_ms=hours_between * 3_600_000,
        plan=replace(planned.plan, steps=(replace(planned.plan.steps[0], state=StepState.DONE),)),
    )
    state = with_vms(cluster("a", "b"), {"early": "b", "late": "b"})
    state = replace(state, operations=HashTrieMap({"old": first, "new": second}))
    assert sorted(steps(plan_return(state, "a", BatchOptions(), Returning.ALL))) == returning
