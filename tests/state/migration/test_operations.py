"""The rules for operations: who may say what, what a VM may not do meanwhile, what is kept."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec import UNSET
from msgspec.structs import replace
from rpds import HashTrieMap

from blixard.model import command as c
from blixard.model.errors import Code
from blixard.model.image import ImageFormat
from blixard.model.operation import MigrationWay, OperationKind, OperationRecord, OperationState
from blixard.model.record import ImageRecord, NodeRecord, Outcome, VmRecord, VmReport
from blixard.model.vm import DiskSpec, Power, VmSpec, VmState
from blixard.model.volume import VolumeRecord
from blixard.state.apply import apply
from blixard.state.cluster import ClusterState
from blixard.state.tables import operations as operation_table

S = OperationState
SHA = "ab" * 32
VM = "u1"
NODES = ("n1", "n2", "n3")
MOVE = OperationRecord(
    id="o1",
    kind=OperationKind.MIGRATE_VM,
    vm=VM,
    name="web1",
    source="n1",
    target="n2",
    way=MigrationWay.LIVE,
)


def say(state: ClusterState, body: c.Body, proposer: str = "n1") -> tuple[ClusterState, Outcome]:
    command = c.Command(level=c.FEATURE_LEVEL, at_ms=1, age_ms=1, proposer=proposer, body=body)
    return apply(state, command)


def told(state: ClusterState, *bodies: c.Body, proposer: str = "n1") -> ClusterState:
    for body in bodies:
        state, outcome = say(state, body, proposer)
        assert outcome.code is None, outcome
    return state


def refused(state: ClusterState, body: c.Body, proposer: str = "n1") -> Outcome:
    after, outcome = say(state, body, proposer)
    assert outcome.code is not None
    assert (after.vms, after.operations) == (state.vms, state.operations)
    return outcome


def begin(state: ClusterState, **more: Any) -> c.BeginMigration:
    one = replace(MOVE, **more)
    return c.BeginMigration(operation=one, expect_revision=state.vms[VM].revision)


def step(state: ClusterState, to: OperationState, **more: Any) -> c.AdvanceOperation:
    """A word about the newest operation, as who has just read the state says it."""
    one = state.operations_sorted()[-1]
    values = {"seen": one.state, "turn": one.turn} | more
    return c.AdvanceOperation(id=one.id, state=to, **values)


def led(state: ClusterState, *steps: tuple[str, OperationState]) -> ClusterState:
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
    runs = VmReport(state=VmState.RUNNING, power_generation=1)
    return told(
        state, c.CreateVolume(volume=data), c.CreateVm(vm=vm), c.ReportVm(uuid=VM, report=runs)
    )


@pytest.fixture
def moving(idle: ClusterState) -> ClusterState:
    """`web1` is on its way from n1 to n2."""
    return told(idle, begin(idle))


def test_a_vm_its_volumes_and_the_permit_go_together(moving: ClusterState) -> None:
    state = led(moving, ("n2", S.TRANSFERRING), ("n1", S.SWITCHING))
    before = state.vms[VM]
    assert (before.node, before.state, before.permit_epoch) == ("n1", VmState.MIGRATING, 0)
    state = led(state, ("n1", S.COMPLETING))
    vm = state.vms[VM]
    assert (vm.node, vm.permit_epoch, vm.moving) == ("n2", 1, "o1")
    assert state.volumes["data"].node == "n2"
    assert [[one.uuid for one in state.vms_on(node)] for node in NODES] == [[], [VM], []]
    state = led(state, ("n2", S.COMPLETED))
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
WAYS = {
    S.PREPARING: (),
    S.TRANSFERRING: TO_TARGET[:1],
    S.SWITCHING: TO_TARGET[:2],
    S.COMPLETING: TO_TARGET,
    S.COMPLETED: (*TO_TARGET, ("n2", S.COMPLETED)),
    S.FAILED: (("n2", S.FAILED),),
    S.CANCELLED: (("n1", S.CANCELLED),),
}


@pytest.mark.parametrize("seen", list(S))
def test_who_may_say_how_far_it_is(moving: ClusterState, seen: OperationState) -> None:
    state = led(moving, *WAYS[seen])
    for to in S:
        may = set()
        for node in NODES:
            _, outcome = say(state, step(state, to), node)
            if outcome.code is None:
                may.add(node)
        tells = {"n1", "n2"} if to is seen and not state.operations["o1"].ended else set()
        assert may == (ALLOWED.get((seen, to)) or tells), (seen, to)


def test_what_was_decided_before_comes_too_late(moving: ClusterState) -> None:
    state = led(moving, ("n2", S.TRANSFERRING))
    again = step(state, S.PREPARING)  # it is on its way for long
    whole = step(state, S.TRANSFERRING, arrived=True)
    next_attempt = led(state, ("n1", S.PREPARING), ("n2", S.TRANSFERRING))
    assert refused(next_attempt, again).code is Code.CONFLICT
    assert refused(next_attempt, whole, "n2").code is Code.CONFLICT
    sends = told(state, step(state, S.TRANSFERRING, sends=True))
    assert sends.operations["o1"].sending is True
    assert refused(sends, again).code is Code.CONFLICT
    assert refused(sends, whole, "n2").code is Code.CONFLICT


def test_words_about_progress_do_not_make_others_late(moving: ClusterState) -> None:
    state = led(moving, ("n2", S.TRANSFERRING))
    switching = step(state, S.SWITCHING)
    state = told(state, step(state, S.TRANSFERRING, message="sends memory"))
    assert told(state, switching).operations["o1"].state is S.SWITCHING


def test_a_guest_that_is_gone_waits_for_no_word_about_its_way(moving: ClusterState) -> None:
    state = led(moving, ("n2", S.TRANSFERRING))
    gone, tells = step(state, S.COMPLETING), step(state, S.TRANSFERRING, message="late")
    state = led(state, ("n1", S.SWITCHING))
    assert told(state, tells).operations["o1"].state is S.SWITCHING
    assert told(state, gone).vms[VM].node == "n2"


def test_attempts_are_counted_and_begin_anew(moving: ClusterState) -> None:
    state = led(moving, ("n2", S.TRANSFERRING))
    state = told(state, step(state, S.TRANSFERRING, sends=True))
    state = told(state, step(state, S.TRANSFERRING, arrived=True), proposer="n2")
    assert state.operations["o1"].arrived is True
    one = led(state, ("n1", S.PREPARING)).operations["o1"]
    assert (one.attempts, one.arrived, one.sending) == (1, UNSET, UNSET)


@pytest.mark.parametrize(
    ("more", "code", "says"),
    [
        ({"target": "n1"}, Code.FAILED_PRECONDITION, "on node n1 already"),
        ({"target": "n9"}, Code.FAILED_PRECONDITION, "there is no node n9"),
        ({"source": "n3"}, Code.CONFLICT, "changed meanwhile"),
    ],
)
def test_where_a_vm_cannot_go(
    idle: ClusterState, more: dict[str, str], code: Code, says: str
) -> None:
    outcome = refused(idle, begin(idle, **more))
    assert outcome.code is code
    assert says in outcome.message


def test_one_move_at_a_time(moving: ClusterState) -> None:
    outcome = refused(moving, begin(moving, id="o2", target="n3"))
    assert "is on its way from n1 to n2: wait for operation o1, or cancel it" in outcome.message
    ended = led(moving, ("n1", S.CANCELLED))
    assert refused(ended, begin(ended, target="n3")).code is Code.CONFLICT  # o1 was there


def test_a_node_with_leftovers_takes_the_vm_only_without_them(moving: ClusterState) -> None:
    state = led(moving, ("n1", S.CANCELLED))
    assert "still has files of VM web1" in refused(state, begin(state, id="o2")).message
    told(state, begin(state, id="o2", target="n3"))
    outcome = refused(state, c.TidyOperation(id="o1", node="n2"), "n1")
    assert outcome.code is Code.PERMISSION_DENIED
    state = told(state, c.TidyOperation(id="o1", node="n2"), proposer="n2")
    told(state, begin(state, id="o2"))


def change(state: ClusterState, **more: Any) -> c.ChangeVm:
    vm = state.vms[VM]
    return c.ChangeVm(uuid=VM, expect_revision=vm.revision, **{"spec": vm.spec} | more)


def test_what_a_vm_is_stays_as_it_is_while_it_moves(moving: ClusterState) -> None:
    spec = moving.vms[VM].spec
    for body in (
        change(moving, spec=replace(spec, memory_mib=256)),
        change(moving, spec=replace(spec, vcpus=2)),
        change(moving, spec=replace(spec, disks=())),
        c.CreateVmSnapshot(uuid=VM, name="s", expect_revision=moving.vms[VM].revision),
        c.ChangeVolume(name="data", expect_revision=moving.volumes["data"].revision, size_mib=2),
    ):
        outcome = refused(moving, body)
        assert outcome.code is Code.FAILED_PRECONDITION, body
        assert "on its way" in outcome.message, body


def test_orders_for_its_power_and_its_end_are_taken(moving: ClusterState) -> None:
    state = told(moving, change(moving, power=Power.STOPPED))
    assert state.vms[VM].power is Power.STOPPED
    state = told(state, c.DeleteVm(uuid=VM, stop_force=True, stop_timeout_seconds=0))
    assert state.vms[VM].deleting


def test_cancel(moving: ClusterState) -> None:
    assert told(moving, c.CancelOperation(id="o1")).operations["o1"].cancel is True
    assert refused(moving, c.CancelOperation(id="o9")).code is Code.NOT_FOUND
    late = led(moving, *TO_TARGET)
    assert "VM web1 is on node n2" in refused(late, c.CancelOperation(id="o1")).message
    over = led(moving, ("n1", S.CANCELLED))
    assert "VM web1 is on node n1" in refused(over, c.CancelOperation(id="o1")).message


def test_a_host_that_is_off_gives_up_the_guest_that_the_target_has_whole(
    moving: ClusterState,
) -> None:
    resolve, silent = c.ResolveOperation(id="o1"), c.NoteSilence(node="n1", silent=True)
    state = led(moving, ("n2", S.TRANSFERRING))
    assert "n1 answers" in refused(state, resolve).message
    state = told(state, silent)
    assert "its one copy is on n1" in refused(state, resolve).message
    state = told(state, step(state, S.TRANSFERRING, arrived=True), proposer="n2")
    state = told(state, resolve)
    assert (state.vms[VM].node, state.operations["o1"].state) == ("n2", S.COMPLETING)
    assert "nothing is to be resolved" in refused(state, resolve).message


def lost(node: str) -> c.RemoveMember:
    return c.RemoveMember(name=node, id=0, data_lost=True)


def test_a_target_that_is_removed_ends_the_move(moving: ClusterState) -> None:
    state = told(led(moving, ("n2", S.TRANSFERRING)), lost("n2"))
    one, vm = state.operations["o1"], state.vms[VM]
    assert (one.state, one.message, one.leftovers) == (S.FAILED, "n2 is gone", ())
    assert (vm.node, vm.moving) == ("n1", UNSET)


def test_a_source_that_is_removed_takes_its_vm_along(moving: ClusterState) -> None:
    state = told(led(moving, ("n2", S.TRANSFERRING)), lost("n1"))
    assert VM not in state.vms
    one = state.operations["o1"]
    assert (one.state, one.leftovers) == (S.FAILED, ("n2",))


def test_a_guest_that_has_left_goes_on_when_its_source_is_removed(moving: ClusterState) -> None:
    state = told(led(moving, *TO_TARGET), lost("n1"))
    assert state.operations["o1"].state is S.COMPLETING
    state = led(state, ("n2", S.COMPLETED))
    assert (state.vms[VM].node, state.vms[VM].moving) == ("n2", UNSET)
    assert state.operations["o1"].leftovers == ()


def test_a_target_that_is_removed_with_the_guest_leaves_the_sources_files(
    moving: ClusterState,
) -> None:
    state = told(led(moving, *TO_TARGET), lost("n2"))
    assert VM not in state.vms
    one = state.operations["o1"]
    assert (one.state, one.leftovers) == (S.FAILED, ("n1",))


def test_the_oldest_that_are_over_are_forgotten(
    idle: ClusterState, monkeypatch: pytest.MonkeyPatch
) -> None:
    """But for those that have left something somewhere."""
    assert operation_table.FINISHED_RETAINED == 1000
    monkeypatch.setattr(operation_table, "FINISHED_RETAINED", 3)
    state = told(idle, begin(idle, id="o0", target="n3"))
    state = led(state, ("n1", S.CANCELLED))
    for number in range(1, 7):
        name = f"o{number}"
        state = led(told(state, begin(state, id=name)), ("n1", S.CANCELLED))
        state = told(state, c.TidyOperation(id=name, node="n2"), proposer="n2")
    assert sorted(state.operations) == ["o0", "o4", "o5", "o6"]
