"""The rules of apply for snapshots."""

from __future__ import annotations

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from blixard.model import command as c
from blixard.model.errors import Code
from blixard.model.record import VmReport
from blixard.model.snapshot import SNAPSHOTS_MAX, SnapshotRecord
from blixard.model.vm import Power, PowerAction, SnapshotState, VmState
from blixard.state import codec
from blixard.state.cluster import ClusterState
from tests.state.test_apply import base, refused, run, vm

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


def report(seen: SnapshotState, new: SnapshotRecord, **more: bool) -> c.ReportVmSnapshot:
    return c.ReportVmSnapshot(uuid="u1", seen=seen, snapshot=new, **more)


@pytest.fixture
def ordered(base: ClusterState) -> ClusterState:
    """web1 with a snapshot to take."""
    new = vm(power=Power.RUNNING, power_generation=1)
    return run(base, c.CreateVm(vm=new), create(), at_ms=50)


@pytest.fixture
def taken(ordered: ClusterState) -> ClusterState:
    return run(ordered, report(S.CREATING, READY))


def test_a_snapshot_from_order_to_end(ordered: ClusterState) -> None:
    (new,) = ordered.vms["u1"].kept_snapshots
    assert new == SnapshotRecord(name="s1", after=1, created_at_ms=50)
    assert ordered.vms["u1"].revision == 2
    taken = run(ordered, report(S.CREATING, READY))
    assert taken.vms["u1"].kept_snapshots == (READY,)
    assert taken.vms["u1"].revision == 2, "a report is no change by a caller"
    going = run(taken, delete())
    assert going.vms["u1"].kept_snapshots == (replace(READY, state=S.DELETING),)
    gone = run(going, report(S.DELETING, READY, gone=True))
    assert gone.vms["u1"].snapshots is UNSET


def test_states_without_snapshots_keep_their_bytes(ordered: ClusterState) -> None:
    before = codec.encode(ordered)
    assert b"snapshots" in before
    going = run(ordered, delete())
    gone = run(going, report(S.DELETING, READY, gone=True))
    assert b"snapshots" not in codec.encode(gone)
    assert codec.encode(codec.decode(before)) == before


def test_none_of_a_guest_that_has_not_let_go_of_a_volume(base: ClusterState) -> None:
    leaving = vm(power=Power.RUNNING, power_generation=1, detaching=("data",))
    state = run(base, c.CreateVm(vm=leaving))
    outcome = refused(state, create())
    assert outcome.code is Code.FAILED_PRECONDITION
    assert "data" in outcome.message
    released = run(state, c.ReleaseVolumes(uuid="u1", config_revision=1))
    assert run(released, create()).vms["u1"].kept_snapshots


def test_a_revert_is_two_orders(taken: ClusterState) -> None:
    failed = replace(READY, code=Code.FAILED_PRECONDITION, message="before")
    state = run(taken, report(S.READY, failed), revert(power=Power.STOPPED))
    record = state.vms["u1"]
    assert (record.power, record.power_generation) == (Power.STOPPED, 3)
    assert (record.action, record.settled) == (PowerAction.REVERT, False)
    order = record.reverting_to
    assert order is not None
    assert (order.snapshot, order.memory, order.boot_revision) == ("s1", True, 1)
    assert record.kept_snapshots == (READY,), "what went wrong before is past"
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
def test_refusals(taken: ClusterState, body: c.Body, code: Code) -> None:
    assert refused(taken, body).code is code


@pytest.mark.parametrize("state", [S.CREATING, S.DELETING, S.FAILED])
def test_only_a_ready_one_can_be_gone_back_to(taken: ClusterState, state: SnapshotState) -> None:
    state_ = run(taken, report(S.READY, replace(READY, state=state)))
    assert refused(state_, revert()).code is Code.FAILED_PRECONDITION


def test_only_its_node_reports(ordered: ClusterState) -> None:
    body = report(S.CREATING, READY)
    assert refused(ordered, body, proposer="n2").code is Code.PERMISSION_DENIED


def test_what_a_caller_ordered_meanwhile_stands(ordered: ClusterState) -> None:
    going = run(ordered, delete())
    assert refused(going, report(S.CREATING, READY)).code is Code.CONFLICT
    assert going.vms["u1"].kept_snapshots[0].state is S.DELETING


def test_while_a_revert_is_pending(taken: ClusterState) -> None:
    state = run(taken, revert())
    assert refused(state, revert(revision=3)).code is Code.FAILED_PRECONDITION
    assert refused(state, delete(revision=3)).code is Code.FAILED_PRECONDITION
    state = run(state, create("s2", revision=3))
    assert state.vms["u1"].kept_snapshots[1].after == 3, "taken when the revert is done"
    run(state, delete("s2", revision=4))


def test_of_a_vm_that_is_being_deleted(taken: ClusterState) -> None:
    state = run(taken, c.DeleteVm(uuid="u1", stop_force=False, stop_timeout_seconds=1))
    for body in (create("s2", revision=3), delete(revision=3), revert(revision=3)):
        outcome = refused(state, body)
        assert (outcome.code, outcome.field) == (Code.FAILED_PRECONDITION, "name")


def test_a_failed_one_is_replaced_and_there_is_a_limit(taken: ClusterState) -> None:
    state = run(taken, report(S.READY, replace(READY, state=S.FAILED, message="no")))
    state = run(state, create(revision=2))
    assert state.vms["u1"].kept_snapshots[0].state is S.CREATING
    for number in range(1, SNAPSHOTS_MAX):
        state = run(state, create(f"t{number}", revision=2 + number))
    last = 2 + SNAPSHOTS_MAX
    assert refused(state, create("one-more", revision=last)).code is Code.RESOURCE_EXHAUSTED
