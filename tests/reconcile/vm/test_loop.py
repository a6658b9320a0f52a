"""The loop on a real node: what it does behind closed doors, and what others do behind its back."""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import AsyncIterator

import pytest
from msgspec.structs import replace

from blixard.aiokit.watermark import Watermark
from blixard.hypervisor.contract.backend import Domain, DomainState, Event
from blixard.model.errors import BlixardError, Code
from blixard.model.record import VmReport
from blixard.model.vm import DesiredState, VmState, WaitCondition
from blixard.reconcile.ports import WORKER_CONCURRENCY
from blixard.reconcile.vm import loop
from blixard.reconcile.vm.worker import VmWorker
from tests.support.clusters.in_process_node import InProcessNode

W = WaitCondition
STARTED, STOPPED, ABSENT = DesiredState.STARTED, DesiredState.STOPPED, DesiredState.ABSENT
DATA = "data of the user"


def failing(operation: str, code: Code = Code.UNAVAILABLE, message: str = "away") -> object:
    """A fault: that operation fails, every time."""
    return lambda op, _: BlixardError(code, message) if op == operation else None


async def settled(node: InProcessNode, state: VmState, name: str = "web1") -> None:
    await node.until(lambda: node.vm(name).settled and node.vm(name).state is state)


async def quiet(node: InProcessNode) -> int:
    """Wait until each worker waits and the backend is not called for a while; the calls so far."""
    work = node.runtime.vm_loops
    assert work is not None
    while True:
        before = node.calls.total()
        await asyncio.sleep(0.15)
        workers = work._vms._workers.values()
        if node.calls.total() == before and all(waits(worker) for worker in workers):
            return before


def waits(worker: VmWorker) -> bool:
    """Whether a worker has nothing under way, such as a report that a busy disk holds up."""
    coroutine: object = worker._task.get_coro()
    names = []
    while inspect.iscoroutine(coroutine):
        names.append(coroutine.cr_code.co_name)
        coroutine = coroutine.cr_await
    return "_sleep" in names


async def test_what_others_do_to_a_guest_is_reported(node: InProcessNode) -> None:
    await node.apply(image="tiny", state=STARTED)
    await settled(node, VmState.RUNNING)
    uuid = node.vm("web1").uuid
    await node.backend.force_off_externally(uuid)
    await settled(node, VmState.STOPPED)
    assert node.calls["start"] == 1, "an order is carried out once"
    await node.backend.start(uuid)
    await settled(node, VmState.RUNNING)
    await node.backend.crash(uuid)
    await settled(node, VmState.FAILED)
    assert node.vm("web1").report.message == "crashed"


async def test_few_are_worked_on_at_a_time_and_the_rest_is_left_to_the_next_start(
    node: InProcessNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    """What has begun has descriptors and processes, and goes to its end when the node stops."""
    begun, released, define = Watermark(), asyncio.Event(), node.backend.define

    async def slow(domain: Domain) -> None:
        begun.advance(begun.value + 1)
        await released.wait()
        await define(domain)

    monkeypatch.setattr(node.backend, "define", slow)
    names = [f"burst{number}" for number in range(3 * WORKER_CONCURRENCY)]
    for name in names:
        await node.apply(name, image="tiny", state=STARTED, memory_mib=64)
    await begun.wait_for(WORKER_CONCURRENCY)
    work = node.runtime.vm_loops
    assert work is not None
    workers = list(work._vms._workers.values())
    async with asyncio.TaskGroup() as group:
        group.create_task(node.stop())
        while not all(worker._closing for worker in workers):
            await asyncio.sleep(0)  # until it has begun to stop
        released.set()
    assert begun.value == WORKER_CONCURRENCY

    await node.start()
    for name in names:
        await settled(node, VmState.RUNNING, name)


async def test_a_report_is_not_followed_by_another_look(node: InProcessNode) -> None:
    await node.apply(image="tiny", state=STARTED)
    await settled(node, VmState.RUNNING)
    await quiet(node)
    uuid, before = node.vm("web1").uuid, node.calls["observe"]
    await node.backend.force_off_externally(uuid)
    await settled(node, VmState.STOPPED)
    await quiet(node)
    assert node.calls["observe"] == before + 1


async def test_a_definition_removed_behind_our_back_is_made_again(node: InProcessNode) -> None:
    await node.apply(image="tiny", state=STARTED)
    await settled(node, VmState.RUNNING)
    record = node.vm("web1")
    await node.backend.undefine(record.uuid, str(node.root / "vms" / record.uuid))
    await node.wait_called("define", 2)
    await settled(node, VmState.STOPPED)


async def test_at_rest_nothing_is_asked(node: InProcessNode) -> None:
    for name in ("a", "b", "c"):
        await node.apply(name, image="tiny", state=STARTED)
    for name in ("a", "b", "c"):
        await settled(node, VmState.RUNNING, name)
    calls, applied = await quiet(node), node.node.consensus.applied_index
    await asyncio.sleep(0.3)
    assert (node.calls.total(), node.node.consensus.applied_index) == (calls, applied)


@pytest.mark.parametrize("operation", ["define", "start"])
async def test_what_is_given_up_is_left_alone_until_something_changes(
    node: InProcessNode, operation: str
) -> None:
    node.fail = failing(operation, Code.RESOURCE_EXHAUSTED, "no space")  # type: ignore[assignment]
    await node.apply(image="tiny", state=STARTED)
    await settled(node, VmState.FAILED)
    await quiet(node)
    assert node.calls[operation] == 1
    assert node.vm("web1").report.message == "no space"
    node.backend._events.put(Event(uuid="", resync=True))
    await quiet(node)
    assert node.calls[operation] == 1
    node.fail = lambda op, _: None
    await node.apply(state=STARTED)
    await settled(node, VmState.RUNNING)
    assert node.calls[operation] == 2


async def test_a_stop_given_up_says_so_while_the_guest_runs(node: InProcessNode) -> None:
    await node.apply(image="tiny", state=STARTED)
    await settled(node, VmState.RUNNING)
    node.fail = failing("destroy", Code.INTERNAL, "cannot kill it")  # type: ignore[assignment]
    await node.apply(state=STOPPED, force=True)
    await node.wait_called("destroy")
    await settled(node, VmState.RUNNING)
    await quiet(node)
    assert (node.calls["destroy"], node.vm("web1").report.message) == (1, "cannot kill it")


async def test_a_failure_that_cannot_be_reported_is_reported_later(node: InProcessNode) -> None:
    """A full disk can fail the step and the report of it alike."""
    node.fail = failing("define", Code.RESOURCE_EXHAUSTED, "no space")  # type: ignore[assignment]
    consensus, refusals = node.node.consensus, 0
    propose = consensus.propose

    async def full(payload: bytes) -> object:
        nonlocal refusals
        if b"report_vm" in payload and refusals < 3:
            refusals += 1
            raise BlixardError(Code.UNAVAILABLE, "the log's disk is full")
        return await propose(payload)

    consensus.propose = full  # type: ignore[method-assign]
    await node.apply(image="tiny", state=STARTED)
    await settled(node, VmState.FAILED)
    assert (refusals, node.vm("web1").report.message) == (3, "no space")


async def test_a_boot_whose_report_fails_is_not_taken_for_a_stop_under_way(
    node: InProcessNode,
) -> None:
    await node.apply(image="tiny", state=STARTED)
    await settled(node, VmState.RUNNING)
    await node.apply(state=STOPPED)
    await settled(node, VmState.STOPPED)
    consensus, refusals = node.node.consensus, 0
    propose = consensus.propose

    async def full(payload: bytes) -> object:
        nonlocal refusals
        if b"report_vm" in payload and refusals < 2:
            refusals += 1
            raise BlixardError(Code.UNAVAILABLE, "the log's disk is full")
        return await propose(payload)

    consensus.propose = full  # type: ignore[method-assign]
    await node.apply(state=STARTED)
    await settled(node, VmState.RUNNING)
    assert (refusals, node.calls["start"]) == (2, 2)


async def test_an_unreachable_hypervisor_hides_no_failure(node: InProcessNode) -> None:
    node.fail = failing("start", Code.INTERNAL, "no boot")  # type: ignore[assignment]
    await node.apply(image="tiny", state=STARTED)
    await settled(node, VmState.FAILED)
    node.fail = failing("observe")  # type: ignore[assignment]
    observed = node.calls["observe"]
    node.backend._events.put(Event(uuid="", resync=True))
    await node.wait_called("observe", observed + 3)
    assert node.vm("web1").report.message == "no boot"
    node.fail = lambda op, _: None
    await quiet(node)
    assert node.vm("web1").report.message == "no boot"


async def test_a_guest_that_pauses_again_at_once_is_not_resumed_in_a_circle(
    node: InProcessNode,
) -> None:
    await node.apply(image="tiny", state=STARTED)
    await settled(node, VmState.RUNNING)
    booted = node.vm("web1").report
    observe = node.backend.observe

    async def paused(uuid: str) -> object:
        from msgspec.structs import replace

        from blixard.hypervisor.contract.backend import DomainState

        seen = await observe(uuid)
        assert seen is not None
        return replace(seen, state=DomainState.PAUSED, reason="no space left on the host's disk")

    node.backend.observe = paused  # type: ignore[method-assign, assignment]
    node.backend._events.put(Event(uuid="", resync=True))
    await settled(node, VmState.PAUSED)
    await node.apply(state=STARTED)
    await node.wait_called("start", 2)
    await settled(node, VmState.PAUSED)
    await quiet(node)
    assert node.calls["start"] == 2
    report = node.vm("web1").report
    assert "no space" in report.message
    assert (report.console_offset, report.boot_revision) == (
        booted.console_offset,
        booted.boot_revision,
    ), "resuming is not booting"


async def test_a_definition_that_never_takes_is_not_made_in_a_circle(node: InProcessNode) -> None:
    from msgspec.structs import replace

    observe = node.backend.observe

    async def old(uuid: str) -> object:
        seen = await observe(uuid)
        return None if seen is None else replace(seen, revision=0)

    node.backend.observe = old  # type: ignore[method-assign, assignment]
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("blixard.reconcile.vm.worker.RETRY_SECONDS", (0.05, 60.0))
        await node.apply(image="tiny")
        await node.wait_called("define", 3)
        await asyncio.sleep(0.2)
        assert node.calls["define"] == 3


async def test_deleting_while_creating(node: InProcessNode) -> None:
    node.fail = failing("define")  # type: ignore[assignment]
    await node.apply(image="tiny", state=STARTED)
    await node.wait_called("define")
    await node.apply(state=ABSENT)
    await node.wait("web1", W.ABSENT)
    assert await node.backend.observe_all() == ()
    assert list((node.root / "vms").iterdir()) == []


async def test_orders_given_faster_than_they_are_done_end_with_the_last(
    node: InProcessNode,
) -> None:
    await node.apply(image="tiny")
    for at in range(20):
        await node.apply(state=STARTED if at % 2 else STOPPED, force=True)
    await node.apply(state=STOPPED, force=True)
    await settled(node, VmState.STOPPED)
    await quiet(node)
    (seen,) = await node.backend.observe_all()
    assert seen.state.value == "stopped"


async def test_interrupted_events_are_taken_up_again(
    node: InProcessNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("blixard.reconcile.vm.loop.EVENTS_RETRY_SECONDS", 0.01)
    await node.stop()
    await node.start(serve=False)
    real = node.backend.events
    broken = 2

    async def events() -> AsyncIterator[Event]:
        nonlocal broken
        if broken:
            broken -= 1
            raise BlixardError(Code.INTERNAL, "the stream broke")
        async for event in real():
            yield event

    node.backend.events = events  # type: ignore[method-assign]
    await node.start_local_loops()
    await node.apply(image="tiny", state=STARTED)
    await settled(node, VmState.RUNNING)
    await node.backend.force_off_externally(node.vm("web1").uuid)
    await settled(node, VmState.STOPPED)
    assert broken == 0


PHASES = {
    "creating": ("define", STARTED, VmState.RUNNING),
    "starting": ("start", STARTED, VmState.RUNNING),
    "stopping": ("destroy", STOPPED, VmState.STOPPED),
    "deleting": ("undefine", ABSENT, None),
}


@pytest.mark.parametrize("phase", PHASES)
@pytest.mark.parametrize("told", [True, False])
async def test_a_restart_finishes_what_was_begun(
    node: InProcessNode, phase: str, told: bool
) -> None:
    """`told`: whether the step was not done at all, or done and not reported."""
    operation, wish, end = PHASES[phase]
    if phase in {"stopping", "deleting"}:
        await node.apply(image="tiny", state=STARTED)
        await settled(node, VmState.RUNNING)
    if told:
        node.fail = failing(operation)  # type: ignore[assignment]
    else:
        propose = node.node.consensus.propose

        async def unheard(payload: bytes) -> object:
            if b"report_vm" in payload or b"remove_vm" in payload:
                raise BlixardError(Code.UNAVAILABLE, "the log is away")
            return await propose(payload)

        node.node.consensus.propose = unheard  # type: ignore[method-assign]
    done = node.calls[operation]
    await node.apply(image="tiny", user_data="" if phase in {"stopping", "deleting"} else DATA,
                     state=wish, force=True)  # fmt: skip
    await node.wait_called(operation, done + 1)
    await node.stop()
    node.fail = lambda op, _: None
    await node.start()
    if end is None:
        await node.wait("web1", W.ABSENT)
        assert await node.backend.observe_all() == ()
        return
    await settled(node, end)
    (seen,) = await node.backend.observe_all()
    assert seen.state.value == end.value
    if phase == "starting":
        assert seen.pid == 1, "a guest that runs is not booted again"


async def test_a_restart_keeps_reports_as_they_are(node: InProcessNode) -> None:
    await node.apply("up", image="tiny", state=STARTED)
    await node.apply("down", image="tiny")
    await settled(node, VmState.RUNNING, "up")
    await settled(node, VmState.STOPPED, "down")
    await quiet(node)
    before: dict[str, VmReport] = {vm.name: vm.report for vm in node.state.vms.values()}
    index = node.node.consensus.applied_index
    await node.stop()
    await node.start()
    await quiet(node)
    assert {vm.name: vm.report for vm in node.state.vms.values()} == before
    # A leader's term begins with an entry of its own.
    assert node.node.consensus.applied_index == index + 1


async def test_closing_waits_for_the_backend_and_leaves_guests_alone(node: InProcessNode) -> None:
    await node.apply("up", image="tiny", state=STARTED)
    await settled(node, VmState.RUNNING, "up")
    await node.apply("late", image="tiny", state=STARTED)
    await node.stop()
    await node.start()
    await settled(node, VmState.RUNNING, "late")
    assert {seen.pid for seen in await node.backend.observe_all()} == {1}


async def test_a_hypervisor_that_is_back_is_asked_at_once(
    node: InProcessNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("blixard.reconcile.vm.worker.RETRY_SECONDS", (60.0,))
    node.fail = failing("start")  # type: ignore[assignment]
    await node.apply(image="tiny", state=STARTED)
    await node.wait_called("start")
    node.fail = lambda op, _: None
    node.backend._events.put(Event(uuid="", resync=True))
    await settled(node, VmState.RUNNING)


async def test_events_do_not_hurry_what_is_tried_again(
    node: InProcessNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A start that fails can itself cause events; only a caller's change counts."""
    monkeypatch.setattr("blixard.reconcile.vm.worker.RETRY_SECONDS", (0.01, 60.0))
    node.fail = failing("start")  # type: ignore[assignment]
    await node.apply(image="tiny", state=STARTED)
    await node.wait_called("start", 2)
    for _ in range(20):
        node.backend._events.put(Event(uuid=node.vm("web1").uuid))
        await asyncio.sleep(0.005)
    assert node.calls["start"] == 2
    node.fail = lambda op, _: None
    await node.apply(state=STARTED, description="now")
    await settled(node, VmState.RUNNING)


@pytest.fixture
def often(monkeypatch: pytest.MonkeyPatch) -> None:
    """What nobody announces is looked for at once; asked for before the node."""
    monkeypatch.setattr(loop, "RESYNC_SECONDS", 0.05)


@pytest.mark.usefixtures("often")
async def test_what_nobody_announces_is_found_all_the_same(node: InProcessNode) -> None:
    await node.apply(image="tiny", state=STARTED)
    await settled(node, VmState.RUNNING)
    uuid = node.vm("web1").uuid
    records = node.backend._records
    records[uuid] = replace(records[uuid], state=DomainState.PAUSED, reason="a signal")
    await settled(node, VmState.PAUSED)
    assert node.vm("web1").report.message == "a signal"
