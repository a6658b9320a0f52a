"""Migration, replication and their plans when some nodes have no TCP path to each other."""

from __future__ import annotations

from collections.abc import Callable

import pytest
from msgspec import UNSET
from msgspec.structs import replace
from rpds import HashTrieMap

from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.replicated.members import MemberPaths, MemberRecord, MemberRole
from blixard.model.standby import Protect
from blixard.model.vm import DesiredState, VmSpec
from blixard.scheduler.drain.balance_plan import plan_rebalance
from blixard.scheduler.drain.batch import BatchOptions
from blixard.scheduler.drain.drain import plan_drain
from blixard.scheduler.drain.move_back import plan_return
from blixard.scheduler.migration.plan import MigrationRequest, plan_migration
from blixard.scheduler.plan import plan_vm
from blixard.scheduler.replication.targets import replica_placement_warning
from blixard.scheduler.vm.update import DesiredVm
from blixard.state.cluster import ClusterState
from tests.scheduler.drain.test_drain import cluster, steps, vm_names, with_vm_fields
from tests.scheduler.placement.test_placement import new_vm, with_vms
from tests.scheduler.replication.test_targets import chosen, web1, with_replicas

ONE_REPLICA = Protect(copies=1).complete()


def sites(**site_of: str) -> ClusterState:
    """Return nodes behind the named NATs. A node with the site '' has a public address."""
    ids = {name: number for number, name in enumerate(site_of, 1)}

    def member(name: str) -> MemberRecord:
        hidden = tuple(ids[other] for other, at in site_of.items() if at not in {"", site_of[name]})
        paths = MemberPaths(peer_id=name, tcp_unreachable=hidden)
        return MemberRecord(name=name, id=ids[name], role=MemberRole.VOTER, paths=paths)

    return replace(cluster(*site_of), members=HashTrieMap({name: member(name) for name in ids}))


def refusal(plan: Callable[[], object]) -> BlixardError:
    with pytest.raises(BlixardError) as caught:
        plan()
    assert caught.value.code is Code.FAILED_PRECONDITION
    return caught.value


@pytest.mark.parametrize("target", ["b", ""])
@pytest.mark.parametrize("offline", [False, True])
def test_migration_without_a_path_is_refused_even_with_force(target: str, offline: bool) -> None:
    state = with_vms(sites(a="home", b="office"), {"web1": "a"})
    request = MigrationRequest(vm="web1", target=target, offline=offline, force=True)
    error = refusal(lambda: plan_migration(state, request))
    assert error.reason == Reason.NO_DIRECT_PATH
    assert "node a has no direct TCP path to node b" in error.message


def test_target_that_allows_a_return_is_preferred_to_an_emptier_one() -> None:
    state = with_vms(sites(a="home", b="", c="home"), {"web1": "a", "x": "c", "y": "c"})
    operation = plan_migration(state, MigrationRequest(vm="web1")).operation
    assert (operation.target, operation.notes) == ("c", ())
    one_way = plan_migration(state, MigrationRequest(vm="web1", target="b")).operation
    assert any("cannot migrate back" in note for note in one_way.notes)


def test_members_without_recorded_paths_can_connect() -> None:
    state = with_vms(sites(a="home", b="office"), {"web1": "a"})
    older = replace(state.members["a"], paths=UNSET)
    state = replace(state, members=state.members.insert("a", older))
    assert plan_migration(state, MigrationRequest(vm="web1")).operation.target == "b"


def test_drain_uses_only_targets_with_a_path_and_warns_if_vms_cannot_return() -> None:
    state = with_vms(sites(a="home", b="office", c=""), vm_names("a", 2))
    planned = plan_drain(state, "a", BatchOptions())
    assert {step.target for step in steps(planned).values()} == {"c"}
    assert any("VMs a0, a1 cannot return" in warning for warning in planned.warnings)


def test_drain_without_any_path_is_refused() -> None:
    state = with_vms(sites(a="", b="home", c="office"), {"web1": "a"})
    assert refusal(lambda: plan_drain(state, "a", BatchOptions())).reason == Reason.NO_DIRECT_PATH


def test_vm_without_a_path_to_its_home_stays() -> None:
    state = with_vm_fields(with_vms(sites(a="home", b=""), {"web1": "b"}), "web1", home="a")
    planned = plan_return(state, "a", BatchOptions())
    assert planned.body is None
    assert "no direct TCP path to node a" in planned.warnings[0]


def test_rebalance_looks_past_emptier_nodes_without_a_path() -> None:
    state = sites(a="home", b="x", c="y", d="z", e="home")
    state = with_vms(state, vm_names("a", 6) | vm_names("e", 1))
    assert {step.target for step in steps(plan_rebalance(state, BatchOptions())).values()} == {"e"}


def test_replica_goes_to_a_node_with_a_path_and_replaces_one_without() -> None:
    state = with_vms(sites(a="home", b="office", c=""), {"web1": "a"}, protect=ONE_REPLICA)
    assert chosen(state) == ("c",)
    assert chosen(with_replicas(state, b="1")) == ("c", "b"), "b stays until c is complete"


def test_replicated_vm_that_loses_all_paths_keeps_its_replica_and_reports_why() -> None:
    state = with_vms(sites(a="", b="home"), {"web1": "a"}, protect=ONE_REPLICA)
    assert chosen(with_replicas(state, b="1")) == ("b",)
    assert "no direct TCP path to node b" in replica_placement_warning(state, web1(state))


def test_new_replicated_vm_avoids_a_node_that_can_connect_to_no_other() -> None:
    state = sites(a="", b="home")
    assert new_vm(state).node == "a"
    assert new_vm(state, protect=ONE_REPLICA).node == "b"
    isolated = sites(a="home", b="office")
    assert refusal(lambda: new_vm(isolated, protect=ONE_REPLICA)).reason == Reason.NO_DIRECT_PATH


def test_replication_cannot_be_enabled_without_a_path() -> None:
    state = with_vms(sites(a="", b="home"), {"web1": "a"})
    desired = DesiredVm(
        spec=VmSpec(name="web1", protect=ONE_REPLICA),
        given=frozenset({"protect"}),
        state=DesiredState.PRESENT,
    )
    assert refusal(lambda: plan_vm(state, desired)).reason == Reason.NO_DIRECT_PATH


def test_more_replicas_than_nodes_with_a_path_cause_a_warning() -> None:
    state = with_vms(sites(a="home", b="office", c=""), {"web1": "a"})
    for copies, expected in ((1, []), (2, ["only 1 of 2 replicas can be created"])):
        spec = VmSpec(name="web1", protect=Protect(copies=copies))
        desired = DesiredVm(spec=spec, given=frozenset({"protect"}), state=DesiredState.PRESENT)
        assert [text.partition(":")[0] for text in plan_vm(state, desired).warnings] == expected


def test_migration_that_would_stop_replication_needs_force() -> None:
    state = with_vms(sites(a="home", b=""), {"web1": "a"}, protect=ONE_REPLICA)
    error = refusal(lambda: plan_migration(state, MigrationRequest(vm="web1")))
    assert error.reason == Reason.FORCE_REQUIRED
    assert plan_migration(state, MigrationRequest(vm="web1", force=True)).operation.target == "b"
