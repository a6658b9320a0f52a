"""Where the VMs of a node go, in which order, and what is said before the first one moves."""

from __future__ import annotations

from collections import Counter
from typing import Any

import pytest
from msgspec import UNSET
from msgspec.structs import replace
from rpds import HashTrieMap

from blixard.hypervisor.fake.domains import FACTS
from blixard.model import command as c
from blixard.model.errors import BlixardError, Code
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
from blixard.model.requests import Returning
from blixard.model.vm import Power, VmState
from blixard.scheduler.drain.balance_plan import plan_rebalance
from blixard.scheduler.drain.batch import BatchOptions, BatchPlan, VmMeasurement
from blixard.scheduler.drain.drain import plan_drain
from blixard.scheduler.drain.move_back import plan_return
from blixard.state.cluster import ClusterState
from blixard.state.tables import vms as vm_table
from tests.scheduler.placement import test_placement
from tests.scheduler.placement.test_placement import having


def cluster(*nodes: str) -> ClusterState:
    """Nodes of 8 GiB, which have the same CPU."""
    return test_placement.cluster(*nodes, offer=FACTS.offer)


def on(node: str, count: int) -> dict[str, str]:
    """So many VMs of a node, named after it."""
    return {f"{node}{number}": node for number in range(count)}


def changed(state: ClusterState, name: str, **fields: Any) -> ClusterState:
    vm = state.vm(name)
    assert vm is not None
    return vm_table.put(state, replace(vm, **fields))


def steps(planned: BatchPlan) -> dict[str, StepRecord]:
    assert isinstance(planned.body, c.BeginPlan)
    plan = planned.body.operation.plan
    assert plan is not UNSET
    return {step.name: step for step in plan.steps}


def test_each_vm_goes_where_the_former_ones_have_left_room() -> None:
    """A node of 8 GiB has room for 7 VMs of 1 GiB, with what QEMU takes."""
    state = having(cluster("a", "b", "c"), on("a", 7) | on("b", 4) | on("c", 3))
    planned = plan_drain(state, "a", BatchOptions())
    assert Counter(step.target for step in steps(planned).values()) == {"b": 3, "c": 4}
    full = having(state, {"x": "b"})
    with pytest.raises(BlixardError) as caught:
        plan_drain(full, "a", BatchOptions())
    assert (caught.value.code, caught.value.field) == (Code.FAILED_PRECONDITION, "unmovable")
    message = caught.value.message
    assert message.startswith("node a cannot be emptied, and nothing has begun: ")
    assert message.count("no other node can take VM a") == 1
    assert "node b gives its guests 8192 MiB" in message
    assert "node c gives its guests 8192 MiB" in message


def test_the_largest_go_first_and_then_those_that_stay_away() -> None:
    state = having(cluster("a", "b"), {"small": "a", "home": "a", "none": "a"})
    state = having(state, {"large": "a"}, memory_mib=2048)
    state = changed(having(state, {"tiny": "a"}, memory_mib=64), "home", home="a")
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
def test_who_cannot_move_is_shut_down_or_left(
    unmovable: Unmovable, way: PlannedWay, state: StepState
) -> None:
    there = having(cluster("a", "b"), {"free": "a", "held": "a"})
    terms = BatchOptions(
        measurements={"u-held": VmMeasurement(live_blocker="it has a device of its host")}
    )
    found = steps(plan_drain(there, "a", terms, unmovable=unmovable))
    assert (found["free"].way, found["free"].target) == (PlannedWay.LIVE, "b")
    held = found["held"]
    assert (held.way, held.state, held.target) == (way, state, "")
    assert held.reason == "VM held cannot move while it runs: it has a device of its host"


def test_the_loss_of_one_more_node_is_thought_of() -> None:
    state = having(cluster("a", "b", "c"), on("a", 3) | on("b", 3) | on("c", 1))
    assert plan_drain(state, "a", BatchOptions()).warnings == ()
    state = having(cluster("a", "b", "c"), on("a", 3) | on("b", 4) | on("c", 1))
    (warning,) = plan_drain(state, "a", BatchOptions()).warnings
    assert warning.startswith("while node a is away, the guests of node c would not fit elsewhere")
    assert plan_drain(having(cluster("a", "b"), on("a", 1)), "a", BatchOptions()).warnings == ()


def test_what_belongs_together_goes_together() -> None:
    rule = PlacementSpec(together=("shop",))
    state = having(cluster("a", "b", "c"), {"web": "a", "db": "a"}, placement=rule)
    for planned in (
        plan_drain(state, "a", BatchOptions()),
        plan_drain(having(state, on("b", 1) | on("c", 2)), "a", BatchOptions()),
    ):
        assert len({step.target for step in steps(planned).values()}) == 1


def test_vms_that_are_off_stay_unless_they_are_wanted_gone() -> None:
    state = having(cluster("a", "b"), {"on": "a", "off": "a"})
    vm = state.vm("off")
    assert vm is not None
    off = replace(vm.report, state=VmState.STOPPED)
    state = changed(state, "off", power=Power.STOPPED, report=off)
    planned = plan_drain(state, "a", BatchOptions())
    assert (list(steps(planned)), planned.warnings) == (
        ["on"],
        ("VM off is off, and stays there",),
    )
    gone = plan_drain(state, "a", BatchOptions(), all_vms=True)
    assert (steps(gone)["off"].way, gone.warnings) == (PlannedWay.OFFLINE, ())
    state = changed(state, "on", node="b")
    assert plan_drain(state, "a", BatchOptions(), reason="disk").body == c.CordonNode(
        node="a", reason="disk"
    )


def test_a_vm_that_is_busy_now_is_planned_for_as_it_will_be() -> None:
    """One starts, one comes from b and one goes there: a drain has to see all of them away."""
    state = having(cluster("a", "b", "c"), {"starts": "a", "comes": "b", "goes": "a"})
    state = changed(state, "starts", power_generation=2)
    for name, source, target in (("comes", "b", "a"), ("goes", "a", "b")):
        move = OperationRecord(
            id=name,
            kind=OperationKind.MIGRATE_VM,
            vm=f"u-{name}",
            name=name,
            source=source,
            target=target,
            way=MigrationWay.LIVE,
        )
        state = replace(state, operations=state.operations.insert(name, move))
        state = changed(state, name, moving=name)
    found = steps(plan_drain(state, "a", BatchOptions()))
    assert {name: step.way for name, step in found.items()} == dict.fromkeys(
        ("comes", "goes", "starts"), PlannedWay.LIVE
    )


def drained(state: ClusterState, node: str, **moved: str) -> ClusterState:
    """The state after a drain of a node, which took these VMs to their nodes."""
    done = tuple(
        StepRecord(vm=f"u-{vm}", name=vm, way=PlannedWay.LIVE, target=to, state=StepState.DONE)
        for vm, to in moved.items()
    )
    one = OperationRecord(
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
    return replace(state, operations=state.operations.insert("old", one))


def test_vms_return_to_where_they_were_put_or_came_from() -> None:
    state = having(cluster("a", "b", "c"), {"pinned": "b", "moved": "c", "other": "c", "far": "b"})
    state = changed(changed(state, "pinned", home="a"), "far", home="c")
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


def test_who_cannot_return_is_named_and_the_others_do() -> None:
    state = having(cluster("a", "b"), {"one": "b", "held": "b"})
    for name in ("one", "held"):
        state = changed(state, name, home="a")
    terms = BatchOptions(measurements={"u-held": VmMeasurement(live_blocker="it has a snapshot")})
    planned = plan_return(state, "a", terms)
    found = steps(planned)
    assert (found["one"].target, found["held"].way) == ("a", PlannedWay.LEAVE)
    why = "VM held cannot move while it runs: it has a snapshot"
    assert planned.warnings == (f"VM held stays on node b: {why}",)
    assert isinstance(planned.body, c.BeginPlan)
    assert planned.body.operation.notes == planned.warnings


def test_who_returns_first_has_the_room() -> None:
    state = having(cluster("a", "b", "c"), on("a", 5) | {"one": "b", "two": "b"})
    state = having(state, {"large": "b"}, memory_mib=4096)
    for name in ("one", "two", "large"):
        state = changed(state, name, home="a")
    planned = plan_return(state, "a", BatchOptions())
    found = {name: step.way for name, step in steps(planned).items()}
    assert found == {"large": PlannedWay.LEAVE, "one": PlannedWay.LIVE, "two": PlannedWay.LIVE}
    assert "VM large stays on node b: node a gives its guests 8192 MiB" in planned.warnings[0]


def test_a_return_can_have_the_node_take_vms_with_the_same_command() -> None:
    state = changed(having(cluster("a", "b"), {"one": "b"}), "one", home="a")
    state = replace(state, cordons=state.cordons.insert("a", CordonRecord(node="a")))
    planned = plan_return(state, "a", BatchOptions(), uncordon=True)
    assert isinstance(planned.body, c.BeginPlan)
    assert (planned.body.uncordon, steps(planned)["one"].target) == (True, "a")
    there = changed(state, "one", node="a")
    assert plan_return(there, "a", BatchOptions(), uncordon=True).body == c.UncordonNode(node="a")


def test_balancing_waits_for_a_node_that_was_drained() -> None:
    state = having(cluster("a", "b"), on("a", 6))
    found = steps(plan_rebalance(state, BatchOptions(), 2))
    assert [step.target for step in found.values()] == ["b", "b"]
    terms = BatchOptions(
        measurements={f"u-a{number}": VmMeasurement(live_blocker="no") for number in range(5)},
        excluded_nodes={"u-a5": frozenset({"b"})},
    )
    assert plan_rebalance(state, terms) == BatchPlan(None)
    by_hand = CordonRecord(node="c")
    state = having(cluster("a", "b", "c"), on("a", 6))
    state = replace(state, cordons=state.cordons.insert("c", by_hand))
    assert set(steps(plan_rebalance(state, BatchOptions()))) < set(on("a", 6))
    drained = replace(by_hand, operation="old")
    state = replace(state, cordons=state.cordons.insert("c", drained))
    with pytest.raises(BlixardError, match="node c was drained, and its VMs are to return"):
        plan_rebalance(state, BatchOptions())


def test_disks_fill_up_as_memory_does() -> None:
    """Of 25 GiB that are free 5 stay so, and each VM brings 8."""
    state = having(cluster("a", "b", "c"), on("a", 5))
    rooms = {name: RoomRecord(node=name, disk_mib=100 * 1024, free_mib=25 * 1024) for name in "bc"}
    state = replace(state, rooms=HashTrieMap(rooms))
    brings = {f"u-a{number}": VmMeasurement(bytes=8 << 30) for number in range(4)}
    planned = plan_drain(state, "a", BatchOptions(measurements=brings))
    targets = [step.target for name, step in steps(planned).items() if name != "a4"]
    assert Counter(targets) == {"b": 2, "c": 2}
    more = BatchOptions(measurements={**brings, "u-a4": VmMeasurement(bytes=8 << 30)})
    with pytest.raises(BlixardError, match=r"VM a4: .*its disk has 4 GiB for more, and the VM bri"):
        plan_drain(state, "a", more)
