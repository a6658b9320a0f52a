"""State rules for VM snapshots."""

from __future__ import annotations

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.errors import Code
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import VmReport
from blixard.model.replicated.snapshots import SNAPSHOTS_MAX, SnapshotRecord
from blixard.model.vm import Power, PowerAction, SnapshotState, VmState
from blixard.state import codec
from blixard.state.apply import apply
from blixard.state.cluster import ClusterState
from blixard.state.replay_levels import SNAPSHOT_MIGRATION_LEVEL
from blixard.state.tables import vms as vm_table
from tests.state.test_apply import base, command, refused, run, vm

__all__ = ["base"]

S = SnapshotState
READY = SnapshotRecord(
    name="s1", state=S.READY, created_at_ms=9, power=Power.RUNNING, boot_revision=1
)


def create(name: str = "s1", revision: int = 1) -> c.CreateVmSnapshot:
    return c.CreateVmSnapshot(uuid="u1", expect_revision=revision, name=name)


def delete(name: str = "s1", revision: int = 2) -> c.DeleteVmSnapshot:
    return c.DeleteVmSnapshot(uuid="u1", expect_revision=revision, name=name)


def revert(name: str = "s1", revision: int = 2, power: Power = Power.RUNNING) -> c.RevertVm:
    return c.RevertVm(uuid="u1", expect_revision=revision, snapshot=name, power=power)


def report(seen: SnapshotState, new: SnapshotRecord, **overrides: bool) -> c.ReportVmSnapshot:
    return c.ReportVmSnapshot(uuid="u1", seen=seen, snapshot=new, **overrides)


@pytest.fixture
def requested(base: ClusterState) -> ClusterState:
    """web1 with a snapshot that is requested but not yet taken."""
    new = vm(power=Power.RUNNING, power_generation=1)
    return run(base, c.CreateVm(vm=new), create(), at_ms=50)


@pytest.fixture
def taken(requested: ClusterState) -> ClusterState:
    return run(requested, report(S.CREATING, READY))


def test_vm_with_a_tpm_needs_the_feature_level(requested: ClusterState) -> None:
    record = requested.vms["u1"]
    with_tpm = vm_table.put(requested, replace(record, spec=replace(record.spec, tpm=True)))
    second, level = command(create("s2", revision=2)), SNAPSHOT_MIGRATION_LEVEL
    _, outcome = apply(replace(with_tpm, level=level - 1), replace(second, level=level - 1))
    assert "TPM" in outcome.message
    state, _ = apply(replace(with_tpm, level=level), replace(second, level=level))
    assert len(state.vms["u1"].kept_snapshots) == 2


def test_snapshot_lifecycle_from_request_to_deletion(requested: ClusterState) -> None:
    (new,) = requested.vms["u1"].kept_snapshots
    assert new == SnapshotRecord(name="s1", after=1, created_at_ms=50)
    assert requested.vms["u1"].revision == 2
    taken = run(requested, report(S.CREATING, READY))
    assert taken.vms["u1"].kept_snapshots == (READY,)
    assert taken.vms["u1"].revision == 2, "a report does not change the revision"
    deleting = run(taken, delete())
    assert deleting.vms["u1"].kept_snapshots == (replace(READY, state=S.DELETING),)
    gone = run(deleting, report(S.DELETING, READY, gone=True))
    assert gone.vms["u1"].snapshots is UNSET


def test_state_without_snapshots_encodes_no_snapshots_field(requested: ClusterState) -> None:
    before = codec.encode(requested)
    assert b"snapshots" in before
    deleting = run(requested, delete())
    gone = run(deleting, report(S.DELETING, READY, gone=True))
    assert b"snapshots" not in codec.encode(gone)
    assert codec.encode(codec.decode(before)) == before


def test_snapshot_is_refused_while_a_volume_is_detaching(base: ClusterState) -> None:
    detaching = vm(power=Power.RUNNING, power_generation=1, detaching=("data",))
    state = run(base, c.CreateVm(vm=detaching))
    outcome = refused(state, create())
    assert outcome.code is Code.FAILED_PRECONDITION
    assert "data" in outcome.message
    released = run(state, c.ReleaseVolumes(uuid="u1", config_revision=1))
    assert run(released, create()).vms["u1"].kept_snapshots


def test_revert_takes_two_power_generations(taken: ClusterState) -> None:
    failed = replace(READY, code=Code.FAILED_PRECONDITION, message="before")
    state = run(taken, report(S.READY, failed), revert(power=Power.STOPPED))
    record = state.vms["u1"]
    assert (record.power, record.power_generation) == (Power.STOPPED, 3)
    assert (record.action, record.settled) == (PowerAction.REVERT, False)
    order = record.reverting_to
    assert order is not None
    assert (order.snapshot, order.memory, order.boot_revision) == ("s1", True, 1)
    assert record.kept_snapshots == (READY,), "the earlier error is cleared"
    noted = VmReport(state=VmState.RUNNING, power_generation=2)
    half = run(state, c.ReportVm(uuid="u1", report=noted))
    assert half.vms["u1"].reverting_to == order
    done = run(half, c.ReportVm(uuid="u1", report=replace(noted, power_generation=3)))
    assert done.vms["u1"].reverting_to is None


@pytest.mark.parametrize(
    ("body", "code"),
    [
        (create(revision=2), Code.ALREADY_EXISTS),
        (create("s2", revision=1), Code.CONFLICT),
        (delete("s2"), Code.NOT_FOUND),
        (delete(revision=1), Code.CONFLICT),
        (revert("s2"), Code.NOT_FOUND),
        (revert(revision=1), Code.CONFLICT),
        (replace(create(), uuid="u9"), Code.NOT_FOUND),
        (report(S.CREATING, READY), Code.CONFLICT),
        (report(S.READY, replace(READY, name="s2")), Code.NOT_FOUND),
    ],
)
def test_invalid_snapshot_commands_are_refused(
    taken: ClusterState, body: c.Body, code: Code
) -> None:
    assert refused(taken, body).code is code


@pytest.mark.parametrize("state", [S.CREATING, S.DELETING, S.FAILED])
def test_revert_requires_a_ready_snapshot(taken: ClusterState, state: SnapshotState) -> None:
    changed = run(taken, report(S.READY, replace(READY, state=state)))
    assert refused(changed, revert()).code is Code.FAILED_PRECONDITION


def test_only_the_vms_node_reports_snapshots(requested: ClusterState) -> None:
    body = report(S.CREATING, READY)
    assert refused(requested, body, proposer="n2").code is Code.PERMISSION_DENIED


def test_late_report_does_not_undo_a_deletion_request(requested: ClusterState) -> None:
    deleting = run(requested, delete())
    assert refused(deleting, report(S.CREATING, READY)).code is Code.CONFLICT
    assert deleting.vms["u1"].kept_snapshots[0].state is S.DELETING


def test_pending_revert_blocks_another_revert_and_deletion_of_its_snapshot(
    taken: ClusterState,
) -> None:
    state = run(taken, revert())
    assert refused(state, revert(revision=3)).code is Code.FAILED_PRECONDITION
    assert refused(state, delete(revision=3)).code is Code.FAILED_PRECONDITION
    state = run(state, create("s2", revision=3))
    assert state.vms["u1"].kept_snapshots[1].after == 3, "taken when the revert is done"
    run(state, delete("s2", revision=4))


def test_snapshot_commands_are_refused_for_a_vm_being_deleted(taken: ClusterState) -> None:
    state = run(taken, c.DeleteVm(uuid="u1", stop_force=False, stop_timeout_seconds=1))
    for body in (create("s2", revision=3), delete(revision=3), revert(revision=3)):
        outcome = refused(state, body)
        assert (outcome.code, outcome.field) == (Code.FAILED_PRECONDITION, "name")


def test_failed_snapshot_is_replaced_and_the_count_is_limited(taken: ClusterState) -> None:
    state = run(taken, report(S.READY, replace(READY, state=S.FAILED, message="no")))
    state = run(state, create(revision=2))
    assert state.vms["u1"].kept_snapshots[0].state is S.CREATING
    for number in range(1, SNAPSHOTS_MAX):
        state = run(state, create(f"t{number}", revision=2 + number))
    last = 2 + SNAPSHOTS_MAX
    assert refused(state, create("one-more", revision=last)).code is Code.RESOURCE_EXHAUSTED
