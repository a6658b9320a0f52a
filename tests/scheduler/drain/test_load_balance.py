"""Which migrations load balancing selects, and the limits that the state enforces on them."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec import UNSET
from msgspec.structs import replace
from rpds import HashTrieMap

from blixard.model.errors import Code
from blixard.model.ha import HaMode
from blixard.model.operation import OperationState, Progress
from blixard.model.placement import BalanceMode, CordonRecord, PlacementSpec
from blixard.model.replicated import commands as c
from blixard.model.replicated.ha import LeaseRecord
from blixard.model.standby import Protect, StandbyRecord
from blixard.scheduler.drain.batch import BatchOptions, VmMeasurement
from blixard.scheduler.drain.drain import plan_drain
from blixard.state import codec
from blixard.state.tables import operations as operation_table
from tests.scheduler.drain.test_balance import cluster
from tests.scheduler.placement.test_placement import with_vms
from tests.support.load_model import LoadModel
from tests.support.migration.operations import migration_record

BUSY = {"web": 3.0, "pinned": 4.2, "other": 1.0}


def overloaded(*, rules: dict[str, Any] | None = None, **spec: Any) -> LoadModel:
    """Return a cluster whose node a is at 90 %, and can shed only the VM web. Node b is idle."""
    state = with_vms(cluster("a", "b", "c"), {"web": "a"}, **spec)
    model = LoadModel(with_vms(state, {"pinned": "a", "other": "c"}), **rules or {})
    model.change("pinned", home="a")
    model.run(BUSY)
    return model


def replica(node: str, **fields: Any) -> tuple[StandbyRecord, ...]:
    return (StandbyRecord(node=node, checkpoint="c1", **fields),)


def test_a_vm_migrates_to_the_least_loaded_node_with_a_reason() -> None:
    (step,) = overloaded().steps()
    assert (step.name, step.target) == ("web", "b")
    assert step.reason == (
        "the CPU load of node a has stayed at 90 % or more for 15 minutes; without the VM, the "
        "node's load is 52 %; with the VM, node b peaks at 38 %"
    )
    assert overloaded(rules={"balance_threshold_percent": 91}).steps() == []


def test_memory_usage_overloads_a_source_and_excludes_a_target() -> None:
    model = overloaded()
    model.run({}, memory_mib={"web": 2500, "pinned": 5000})
    assert model.steps()[0].reason.startswith("the memory load of node a has stayed at 86 %")
    model.run(BUSY, memory_mib={"web": 2500, "other": 5000})
    assert model.targets(excluded_nodes={"u-web": {"b"}}) == {}


def test_a_target_needs_a_margin_below_the_source() -> None:
    for other_cpus, targets in ((3.3, {"web": "c"}), (3.5, {})):
        model = overloaded()
        model.run(BUSY | {"other": other_cpus})
        assert model.targets(excluded_nodes={"u-web": {"b"}}) == targets


def test_the_newest_minute_counts_on_both_nodes() -> None:
    calmed, busy_target = overloaded(), overloaded()
    calmed.run({}, minutes=1)
    assert calmed.targets() == {}
    busy_target.run(BUSY | {"other": 6}, minutes=1)
    assert busy_target.targets(excluded_nodes={"u-web": {"b"}}) == {}


def test_missing_and_stale_usage_is_unknown_and_not_idle() -> None:
    silent, gap, stale, new_vm = (overloaded() for _ in range(4))
    del silent.rounds["b"]
    del gap.rounds["b"][7]
    assert silent.targets() == gap.targets() == {"web": "c"}
    stale.now_ms += 60_000
    assert stale.load().hosts == {}
    del new_vm.rounds["a"][0]["u-web"]
    assert new_vm.load().hosts["a"].sustained == pytest.approx(90)
    assert new_vm.targets() == {}


def test_the_usage_of_a_migrated_vm_counts_for_its_new_node() -> None:
    model = overloaded()
    model.begin("web", "b")
    model.finish()
    for _ in range(3):
        hosts = model.load().hosts
        assert (hosts["a"].peak, hosts["b"].sustained) == pytest.approx((52.5, 37.5))
        model.run(BUSY, minutes=6)


def test_a_usable_replica_is_preferred_and_no_replica_is_dropped() -> None:
    model = overloaded()
    model.change("web", standbys=replica("c"))
    (step,) = model.steps()
    assert step.target == "c"
    assert step.reason.endswith("node c peaks at 50 % and has the VM's replica")
    model.change("web", standbys=replica("b", volumes=("detached",)))
    assert model.targets() == {"web": "c"}


@pytest.mark.parametrize(
    ("own", "neighbor"),
    [
        (PlacementSpec(apart=("x",)), "b"),
        (PlacementSpec(prefer_apart=("x",)), "b"),
        (PlacementSpec(together=("x",)), "a"),
        (PlacementSpec(prefer_together=("x",)), "a"),
        (PlacementSpec(node_labels={"rack": "1"}), "a"),
    ],
)
def test_placement_rules_are_kept(own: PlacementSpec, neighbor: str) -> None:
    model = overloaded(placement=own)
    model.state = with_vms(model.state, {"neighbor": neighbor}, placement=own)
    assert model.targets() == ({"web": "c"} if neighbor == "b" else {})


def test_cordoned_nodes_and_unmovable_vms_are_left_out() -> None:
    for node, targets in (("b", {"web": "c"}), ("a", {})):
        model = overloaded()
        model.state = replace(model.state, cordons=HashTrieMap({node: CordonRecord(node=node)}))
        assert model.targets() == targets
    blocked = {"u-web": VmMeasurement(live_blocker="it has a host device")}
    assert overloaded().targets(measurements=blocked) == {}


@pytest.mark.parametrize("enforced", [True, False])
def test_the_failover_reserve_of_a_target_is_kept(enforced: bool) -> None:
    model = overloaded(rules={"enforced": enforced})
    model.state = with_vms(model.state, {"db": "c"}, memory_mib=7000, ha=HaMode.RESTART)
    model.state = replace(model.state, leases=HashTrieMap({"c": LeaseRecord(node="c")}))
    assert model.targets() == {"web": "b"}
    model.change("db", standbys=replica("b"))
    assert model.targets() == {}


def test_the_failover_reserve_of_a_third_node_is_not_overbooked() -> None:
    """Node b could take over web or db, but not both if they ran on the same node."""
    for filler_mib, targets in ((1000, {"web": "c"}), (6000, {})):
        model = overloaded(ha=HaMode.RESTART)
        model.state = with_vms(model.state, {"db": "c"}, ha=HaMode.RESTART)
        model.state = with_vms(model.state, {"filler": "b"}, memory_mib=filler_mib)
        for name in ("web", "db"):
            model.change(name, standbys=replica("b"))
        assert model.targets(excluded_nodes={"u-web": {"b"}}) == targets


def test_a_migration_does_not_outlast_the_protection_of_a_highly_available_vm() -> None:
    protect = Protect(copies=1, every_seconds=60)
    model = overloaded(ha=HaMode.RESTART, protect=protect, max_loss_seconds=120)
    rate = Progress(bytes_done=2**32, bytes_total=2**32, bytes_per_second=2**27)
    earlier = migration_record("1", "u-other", state=OperationState.COMPLETED, progress=rate)
    model.state = operation_table.put(model.state, earlier)
    for gib, targets in ((1, {"web": "b"}), (100, {})):
        assert model.targets(measurements={"u-web": VmMeasurement(bytes=gib << 30)}) == targets


def test_a_vm_rests_after_a_failed_migration_and_then_gets_another_target() -> None:
    model = overloaded()
    model.begin("web", "b")
    model.finish(OperationState.FAILED)
    model.run(BUSY, minutes=59)
    assert model.targets() == {}
    model.run(BUSY, minutes=1)
    assert model.targets() == {"web": "c"}


def test_a_vm_does_not_return_to_its_source_for_a_day() -> None:
    model = overloaded()
    model.begin("web", "c")
    model.finish()
    model.change("web", standbys=replica("a"))
    model.change("other", home="c")
    for hours, target in ((23, "b"), (1, "a")):
        model.now_ms += hours * 3_600_000
        model.run({"web": 3, "other": 4.2})
        assert model.targets() == {"web": target}


def test_the_limit_per_hour_holds_for_a_new_leader_that_has_loaded_a_snapshot() -> None:
    model = overloaded(rules={"balance_moves_per_hour": 1})
    assert model.begin("web", "b").code is None
    assert model.begin("other", "b").message == "VM web is migrating"
    model.finish()
    model.state = codec.decode(codec.encode(model.state))
    model.run(BUSY, minutes=59)
    refused = model.begin("other", "b", proposer="c")
    assert refused.code is Code.CONFLICT
    assert refused.message == "the limit on migrations per hour (1) is reached"
    model.run(BUSY, minutes=1)
    assert model.begin("other", "b", proposer="c").code is None


@pytest.mark.parametrize("mode", [BalanceMode.DISABLED, BalanceMode.RECOMMEND])
def test_only_the_automatic_mode_starts_migrations(mode: BalanceMode) -> None:
    assert overloaded(rules={"balance_mode": mode}).begin("web", "b").code is Code.CONFLICT


@pytest.mark.parametrize("cordon_first", [False, True])
def test_a_drain_can_start_during_an_automatic_migration_and_suspends_balancing(
    cordon_first: bool,
) -> None:
    model = overloaded()
    if cordon_first:
        model.propose(c.CordonNode(node="c"))
    model.begin("web", "b")
    drain = plan_drain(model.state, "c", BatchOptions()).body
    assert isinstance(drain, c.BeginPlan)
    assert model.propose(replace(drain, operation=replace(drain.operation, id="d"))).code is None
    ended = replace(model.state.operations["d"], state=OperationState.COMPLETED)
    model.change("pinned", home=UNSET)
    assert model.begin("pinned", "b").message == "operation d (drain_node) is in progress"
    model.state = operation_table.put(model.state, ended)
    assert model.begin("pinned", "b").message == "node c was drained, and is still cordoned"
