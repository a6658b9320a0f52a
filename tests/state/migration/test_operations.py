"""State rules for migrations: allowed transitions, blocked VM changes, and retention."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec import UNSET
from msgspec.structs import replace
from rpds import HashTrieMap

from blixard.model.errors import Code, Reason
from blixard.model.image import ImageFormat
from blixard.model.operation import MigrationWay, OperationKind, OperationRecord, OperationState
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import ImageRecord, NodeRecord, Outcome, VmRecord, VmReport
from blixard.model.vm import DiskSpec, Power, VmSpec, VmState
from blixard.model.volume import VolumeRecord
from blixard.state.apply import apply
from blixard.state.cluster import ClusterState
from blixard.state.tables import operations as operation_table

S = OperationState
SHA = "ab" * 32
VM = "u1"
NODES = ("n1", "n2", "n3")
MIGRATION = OperationRecord(
    id="o1",
    kind=OperationKind.MIGRATE_VM,
    vm=VM,
    name="web1",
    source="n1",
    target="n2",
    way=MigrationWay.LIVE,
)


def propose(
    state: ClusterState, body: c.Body, proposer: str = "n1"
) -> tuple[ClusterState, Outcome]:
    command = c.Command(level=c.FEATURE_LEVEL, at_ms=1, age_ms=1, proposer=proposer, body=body)
    return apply(state, command)


def told(state: ClusterState, *bodies: c.Body, proposer: str = "n1") -> ClusterState:
    """Apply commands that must be accepted, and return the new state."""
    for body in bodies:
        state, outcome = propose(state, body, proposer)
        assert outcome.code is None, outcome
    return state


def refused(state: ClusterState, body: c.Body, proposer: str = "n1") -> Outcome:
    after, outcome = propose(state, body, proposer)
    assert outcome.code is not None
    assert (after.vms, after.operations) == (state.vms, state.operations)
    return outcome


def begin(state: ClusterState, **overrides: Any) -> c.BeginMigration:
    migration = replace(MIGRATION, **overrides)
    return c.BeginMigration(operation=migration, expect_revision=state.vms[VM].revision)


def step(state: ClusterState, to: OperationState, **overrides: Any) -> c.AdvanceOperation:
    """Return a command that advances the newest operation from its current state."""
    migration = state.operations_sorted()[-1]
    values = {"seen": migration.state, "turn": migration.turn} | overrides
    return c.AdvanceOperation(id=migration.id, state=to, **values)


def advance_through(state: ClusterState, *steps: tuple[str, OperationState]) -> ClusterState:
    for proposer, to in steps:
        state = told(state, step(state, to), proposer=proposer)
    return state


TO_TARGET = (("n2", S.TRANSFERRING), ("n1", S.SWITCHING), ("n1", S.COMPLETING))


@pytest.fixture
def idle() -> ClusterState:
    """A VM with a volume runs on n1."""
    image = ImageRecord(
        name="tiny",
        version="1",
        sha256=SHA,
        format=ImageFormat.RAW,
        size_bytes=1,
        virtual_size_bytes=1,
        holders=NODES,
    )
    state = ClusterState(
        cluster_id="c",
        level=c.FEATURE_LEVEL,
        nodes=HashTrieMap({name: NodeRecord(name=name, memory_mib=1024, cpus=1) for name in NODES}),
        images=HashTrieMap({image.key: image}),
    )
    data = VolumeRecord(name="data", uuid="v1", size_mib=1, node="n1")
    vm = VmRecord(
        name="web1",
        uuid=VM,
        spec=VmSpec(
            name="web1",
            image="tiny:1",
            memory_mib=128,
            disks=(DiskSpec(volume="data", size_mib=1),),
        ),
        node="n1",
        image="tiny:1",
        image_sha256=SHA,
        image_format=ImageFormat.RAW,
        disk_bytes=1,
        power=Power.RUNNING,
        power_generation=1,
    )
    running = VmReport(state=VmState.RUNNING, power_generation=1)
    return told(
        state, c.CreateVolume(volume=data), c.CreateVm(vm=vm), c.ReportVm(uuid=VM, report=running)
    )


@pytest.fixture
def migrating(idle: ClusterState) -> ClusterState:
    """`web1` is migrating from n1 to n2."""
    return told(idle, begin(idle))


def test_vm_volumes_and_run_permit_change_node_atomically(migrating: ClusterState) -> None:
    state = advance_through(migrating, ("n2", S.TRANSFERRING), ("n1", S.SWITCHING))
    before = state.vms[VM]
    assert (before.node, before.state, before.permit_epoch) == ("n1", VmState.MIGRATING, 0)
    state = advance_through(state, ("n1", S.COMPLETING))
    vm = state.vms[VM]
    assert (vm.node, vm.permit_epoch, vm.moving) == ("n2", 1, "o1")
    assert state.volumes["data"].node == "n2"
    assert [[resident.uuid for resident in state.vms_on(node)] for node in NODES] == [[], [VM], []]
    state = advance_through(state, ("n2", S.COMPLETED))
    assert state.vms[VM].moving is UNSET
    assert state.operations["o1"].leftovers == ("n1",)
    state = told(state, c.TidyOperation(id="o1", node="n1"))
    assert state.operations["o1"].leftovers == ()


ALLOWED = {
    (S.PREPARING, S.TRANSFERRING): {"n2"},
    (S.PREPARING, S.FAILED): {"n1", "n2"},
    (S.PREPARING, S.CANCELLED): {"n1"},
    **{
        (seen, to): {"n1"}
        for seen in (S.TRANSFERRING, S.SWITCHING)
        for to in (S.PREPARING, S.COMPLETING, S.FAILED, S.CANCELLED)
    },
    (S.TRANSFERRING, S.SWITCHING): {"n1"},
    (S.COMPLETING, S.COMPLETED): {"n2"},
}
STEPS_TO_STATE = {
    S.PREPARING: (),
    S.TRANSFERRING: TO_TARGET[:1],
    S.SWITCHING: TO_TARGET[:2],
    S.COMPLETING: TO_TARGET,
    S.COMPLETED: (*TO_TARGET, ("n2", S.COMPLETED)),
    S.FAILED: (("n2", S.FAILED),),
    S.CANCELLED: (("n1", S.CANCELLED),),
}


@pytest.mark.parametrize("seen", list(S))
def test_each_transition_is_accepted_only_from_the_responsible_node(
    migrating: ClusterState, seen: OperationState
) -> None:
    state = advance_through(migrating, *STEPS_TO_STATE[seen])
    for to in S:
        accepted_from = set()
        for node in NODES:
            _, outcome = propose(state, step(state, to), node)
            if outcome.code is None:
                accepted_from.add(node)
        progress_reporters = (
            {"n1", "n2"} if to is seen and not state.operations["o1"].ended else set()
        )
        assert accepted_from == (ALLOWED.get((seen, to)) or progress_reporters), (seen, to)


def test_delayed_commands_conflict(migrating: ClusterState) -> None:
    state = advance_through(migrating, ("n2", S.TRANSFERRING))
    again = step(state, S.PREPARING)  # delivered late
    arrival = step(state, S.TRANSFERRING, arrived=True)
    next_attempt = advance_through(state, ("n1", S.PREPARING), ("n2", S.TRANSFERRING))
    assert refused(next_attempt, again).code is Code.CONFLICT
    assert refused(next_attempt, arrival, "n2").code is Code.CONFLICT
    sends = told(state, step(state, S.TRANSFERRING, sends=True))
    assert sends.operations["o1"].sending is True
    assert refused(sends, again).code is Code.CONFLICT
    assert refused(sends, arrival, "n2").code is Code.CONFLICT


def test_progress_report_does_not_invalidate_a_pending_transition(migrating: ClusterState) -> None:
    state = advance_through(migrating, ("n2", S.TRANSFERRING))
    switching = step(state, S.SWITCHING)
    state = told(state, step(state, S.TRANSFERRING, message="sends memory"))
    assert told(state, switching).operations["o1"].state is S.SWITCHING


def test_completion_is_accepted_despite_intermediate_reports(migrating: ClusterState) -> None:
    state = advance_through(migrating, ("n2", S.TRANSFERRING))
    completing, progress = step(state, S.COMPLETING), step(state, S.TRANSFERRING, message="late")
    state = advance_through(state, ("n1", S.SWITCHING))
    assert told(state, progress).operations["o1"].state is S.SWITCHING
    assert told(state, completing).vms[VM].node == "n2"


def test_retry_is_counted_and_resets_the_transfer_flags(migrating: ClusterState) -> None:
    state = advance_through(migrating, ("n2", S.TRANSFERRING))
    state = told(state, step(state, S.TRANSFERRING, sends=True))
    state = told(state, step(state, S.TRANSFERRING, arrived=True), proposer="n2")
    assert state.operations["o1"].arrived is True
    migration = advance_through(state, ("n1", S.PREPARING)).operations["o1"]
    assert (migration.attempts, migration.arrived, migration.sending) == (1, UNSET, UNSET)


@pytest.mark.parametrize(
    ("overrides", "code", "expected_text"),
    [
        ({"target": "n1"}, Code.FAILED_PRECONDITION, "is already on node n1"),
        ({"target": "n9"}, Code.FAILED_PRECONDITION, "there is no node n9"),
        ({"source": "n3"}, Code.CONFLICT, "changed concurrently"),
    ],
)
def test_migration_with_an_invalid_source_or_target_is_refused(
    idle: ClusterState, overrides: dict[str, str], code: Code, expected_text: str
) -> None:
    outcome = refused(idle, begin(idle, **overrides))
    assert outcome.code is code
    assert expected_text in outcome.message


def test_vm_has_only_one_migration_at_a_time(migrating: ClusterState) -> None:
    outcome = refused(migrating, begin(migrating, id="o2", target="n3"))
    assert "is being migrated from n1 to n2: wait for operation o1, or cancel it" in outcome.message
    assert outcome.reason == Reason.VM_MIGRATING
    ended = advance_through(migrating, ("n1", S.CANCELLED))
    assert (
        refused(ended, begin(ended, target="n3")).code is Code.CONFLICT
    )  # the ID o1 is already used


def test_node_must_remove_leftover_files_before_it_is_a_target_again(
    migrating: ClusterState,
) -> None:
    state = advance_through(migrating, ("n1", S.CANCELLED))
    assert "still has files of VM web1" in refused(state, begin(state, id="o2")).message
    told(state, begin(state, id="o2", target="n3"))
    outcome = refused(state, c.TidyOperation(id="o1", node="n2"), "n1")
    assert outcome.code is Code.PERMISSION_DENIED
    state = told(state, c.TidyOperation(id="o1", node="n2"), proposer="n2")
    told(state, begin(state, id="o2"))


def change(state: ClusterState, **overrides: Any) -> c.ChangeVm:
    vm = state.vms[VM]
    return c.ChangeVm(uuid=VM, expect_revision=vm.revision, **{"spec": vm.spec} | overrides)


def test_vm_changes_are_refused_during_a_migration(migrating: ClusterState) -> None:
    spec = migrating.vms[VM].spec
    for body in (
        change(migrating, spec=replace(spec, memory_mib=256)),
        change(migrating, spec=replace(spec, vcpus=2)),
        change(migrating, spec=replace(spec, disks=())),
        c.CreateVmSnapshot(uuid=VM, name="s", expect_revision=migrating.vms[VM].revision),
        c.ChangeVolume(name="data", expect_revision=migrating.volumes["data"].revision, size_mib=2),
    ):
        outcome = refused(migrating, body)
        assert outcome.code is Code.FAILED_PRECONDITION, body
        assert "is being migrated" in outcome.message, body
        assert outcome.reason == Reason.VM_MIGRATING, body


def test_power_changes_and_deletion_are_accepted_during_a_migration(
    migrating: ClusterState,
) -> None:
    state = told(migrating, change(migrating, power=Power.STOPPED))
    assert state.vms[VM].power is Power.STOPPED
    state = told(state, c.DeleteVm(uuid=VM, stop_force=True, stop_timeout_seconds=0))
    assert state.vms[VM].deleting


def test_only_a_migration_before_its_switchover_can_be_cancelled(migrating: ClusterState) -> None:
    assert told(migrating, c.CancelOperation(id="o1")).operations["o1"].cancel is True
    assert refused(migrating, c.CancelOperation(id="o9")).code is Code.NOT_FOUND
    assert refused(migrating, c.CancelOperation(id="o9")).reason == Reason.OPERATION_NOT_FOUND
    late = advance_through(migrating, *TO_TARGET)
    assert "VM web1 is on node n2" in refused(late, c.CancelOperation(id="o1")).message
    cancelled = advance_through(migrating, ("n1", S.CANCELLED))
    assert "VM web1 is on node n1" in refused(cancelled, c.CancelOperation(id="o1")).message


def test_resolve_requires_an_unreachable_source_and_a_complete_guest_on_the_target(
    migrating: ClusterState,
) -> None:
    resolve, silent = c.ResolveOperation(id="o1"), c.NoteSilence(node="n1", silent=True)
    state = advance_through(migrating, ("n2", S.TRANSFERRING))
    assert "n1 is reachable" in refused(state, resolve).message
    state = told(state, silent)
    assert "the only copy is on n1" in refused(state, resolve).message
    state = told(state, step(state, S.TRANSFERRING, arrived=True), proposer="n2")
    state = told(state, resolve)
    assert (state.vms[VM].node, state.operations["o1"].state) == ("n2", S.COMPLETING)
    assert "there is nothing to resolve" in refused(state, resolve).message


def remove_node(node: str) -> c.RemoveMember:
    return c.RemoveMember(name=node, id=0, data_lost=True)


def test_removing_the_target_fails_the_migration(migrating: ClusterState) -> None:
    state = told(advance_through(migrating, ("n2", S.TRANSFERRING)), remove_node("n2"))
    migration, vm = state.operations["o1"], state.vms[VM]
    assert (migration.state, migration.message, migration.leftovers) == (
        S.FAILED,
        "n2 was removed from the cluster",
        (),
    )
    assert (vm.node, vm.moving) == ("n1", UNSET)


def test_removing_the_source_removes_the_vm(migrating: ClusterState) -> None:
    state = told(advance_through(migrating, ("n2", S.TRANSFERRING)), remove_node("n1"))
    assert VM not in state.vms
    migration = state.operations["o1"]
    assert (migration.state, migration.leftovers) == (S.FAILED, ("n2",))


def test_migration_completes_if_the_source_is_removed_after_the_switchover(
    migrating: ClusterState,
) -> None:
    state = told(advance_through(migrating, *TO_TARGET), remove_node("n1"))
    assert state.operations["o1"].state is S.COMPLETING
    state = advance_through(state, ("n2", S.COMPLETED))
    assert (state.vms[VM].node, state.vms[VM].moving) == ("n2", UNSET)
    assert state.operations["o1"].leftovers == ()


def test_removing_the_target_after_the_switchover_leaves_files_on_the_source(
    migrating: ClusterState,
) -> None:
    state = told(advance_through(migrating, *TO_TARGET), remove_node("n2"))
    assert VM not in state.vms
    migration = state.operations["o1"]
    assert (migration.state, migration.leftovers) == (S.FAILED, ("n1",))


def test_oldest_finished_operations_are_removed(
    idle: ClusterState, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Operations with leftover files are retained."""
    assert operation_table.FINISHED_RETAINED == 1000
    monkeypatch.setattr(operation_table, "FINISHED_RETAINED", 3)
    state = told(idle, begin(idle, id="o0", target="n3"))
    state = advance_through(state, ("n1", S.CANCELLED))
    for number in range(1, 7):
        name = f"o{number}"
        state = advance_through(told(state, begin(state, id=name)), ("n1", S.CANCELLED))
        state = told(state, c.TidyOperation(id=name, node="n2"), proposer="n2")
    assert sorted(state.operations) == ["o0", "o4", "o5", "o6"]
