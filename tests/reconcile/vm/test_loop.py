"""The VM loop on a real node: retries, restarts, and drift caused outside Blixard."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator

import pytest
from msgspec.structs import replace

from blixard.aiokit import pacing
from blixard.aiokit.watermark import Watermark
from blixard.hypervisor.contract.backend import Domain, DomainState, Event
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.records import VmReport
from blixard.model.vm import DesiredState, VmState, WaitCondition
from blixard.reconcile.ports import WORKER_CONCURRENCY
from blixard.reconcile.vm import loop
from blixard.reconcile.vm.worker import NextRound, VmWorker
from tests.support.clusters.in_process_node import InProcessNode

W = WaitCondition
STARTED, STOPPED, ABSENT = DesiredState.STARTED, DesiredState.STOPPED, DesiredState.ABSENT
DATA = "data of the user"


def failing(operation: str, code: Code = Code.UNAVAILABLE, message: str = "away") -> object:
    """Return a fault that makes the operation fail every time."""
    return lambda op, _: BlixardError(code, message) if op == operation else None


async def wait_settled(node: InProcessNode, state: VmState, name: str = "web1") -> None:
    await node.until(lambda: node.vm(name).settled and node.vm(name).state is state)


async def wait_idle(node: InProcessNode) -> int:
    """Wait until all workers sleep and backend calls stop. Return the number of calls so far."""
    loops = node.runtime.vm_loops
    assert loops is not None
    while True:
        before = node.calls.total()
        await asyncio.sleep(0.15)
        workers = loops._vms._workers.values()
        if node.calls.total() == before and all(is_sleeping(worker) for worker in workers):
            return before


def is_sleeping(worker: VmWorker) -> bool:
    """Return whether a worker is idle, and not, for example, waiting on a slow report."""
    return bool(worker._wakeup._waiters) and not worker._wakeup.is_set()


async def test_workers_that_wake_together_leave_the_loop_to_other_tasks(
    node: InProcessNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    iteration, rounds = 0, list[int]()
    # Each round takes a second on this clock, and so uses up its time slice.
    monkeypatch.setattr(pacing, "running_clock", lambda: rounds.__len__)
    for name in "abcd":
        await node.apply(name, image="tiny", state=STOPPED, memory_mib=64)
        await wait_settled(node, VmState.STOPPED, name)
    await wait_idle(node)

    async def run_round(*_: object) -> NextRound:
        rounds.append(iteration)
        return NextRound()

    monkeypatch.setattr(VmWorker, "_run_round", run_round)
    assert node.runtime.vm_loops is not None
    node.runtime.vm_loops._vms._wake_all()
    while len(rounds) < 4:
        iteration += 1
        await asyncio.sleep(0)
    assert len(set(rounds)) == 4


async def test_external_changes_to_a_guest_are_reported(node: InProcessNode) -> None:
    await node.apply(image="tiny", state=STARTED)
    await wait_settled(node, VmState.RUNNING)
    uuid = node.vm("web1").uuid
    await node.backend.force_off_externally(uuid)
    await wait_settled(node, VmState.STOPPED)
    assert node.calls["start"] == 1, "a power request is carried out once"
    await node.backend.start(uuid)
    await wait_settled(node, VmState.RUNNING)
    await node.backend.crash(uuid)
    await wait_settled(node, VmState.FAILED)
    assert node.vm("web1").report.message == "crashed"


async def test_worker_concurrency_is_limited_and_queued_work_resumes_after_a_restart(
    node: InProcessNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Work in progress holds descriptors and processes, so it completes when the node stops."""
    started, released, define = Watermark(), asyncio.Event(), node.backend.define

    async def slow(domain: Domain) -> None:
        started.advance(started.value + 1)
        await released.wait()
        await define(domain)

    monkeypatch.setattr(node.backend, "define", slow)
    names = [f"burst{number}" for number in range(3 * WORKER_CONCURRENCY)]
    for name in names:
        await node.apply(name, image="tiny", state=STARTED, memory_mib=64)
    await started.wait_for(WORKER_CONCURRENCY)
    loops = node.runtime.vm_loops
    assert loops is not None
    workers = list(loops._vms._workers.values())
    async with asyncio.TaskGroup() as group:
        group.create_task(node.stop())
        while not all(worker._closing for worker in workers):
            await asyncio.sleep(0)  # until the shutdown has begun
        released.set()
    assert started.value == WORKER_CONCURRENCY

    await node.start()
    for name in names:
        await wait_settled(node, VmState.RUNNING, name)


async def test_report_does_not_trigger_another_observation(node: InProcessNode) -> None:
    await node.apply(image="tiny", state=STARTED)
    await wait_settled(node, VmState.RUNNING)
    await wait_idle(node)
    uuid, before = node.vm("web1").uuid, node.calls["observe"]
    await node.backend.force_off_externally(uuid)
    await wait_settled(node, VmState.STOPPED)
    await wait_idle(node)
    assert node.calls["observe"] == before + 1


async def test_externally_undefined_domain_is_defined_again(node: InProcessNode) -> None:
    await node.apply(image="tiny", state=STARTED)
    await wait_settled(node, VmState.RUNNING)
    record = node.vm("web1")
    await node.backend.undefine_keeping_files(record.uuid, str(node.root / "vms" / record.uuid))
    await node.wait_called("define", 2)
    await wait_settled(node, VmState.STOPPED)


async def test_idle_loop_makes_no_backend_calls(node: InProcessNode) -> None:
    for name in ("a", "b", "c"):
        await node.apply(name, image="tiny", state=STARTED)
    for name in ("a", "b", "c"):
        await wait_settled(node, VmState.RUNNING, name)
    calls, applied = await wait_idle(node), node.node.consensus.applied_index
    await asyncio.sleep(0.3)
    assert (node.calls.total(), node.node.consensus.applied_index) == (calls, applied)


@pytest.mark.parametrize("operation", ["define", "start"])
async def test_permanent_failure_is_not_retried_until_the_vm_changes(
    node: InProcessNode, operation: str
) -> None:
    node.fail = failing(operation, Code.RESOURCE_EXHAUSTED, "no space")  # type: ignore[assignment]
    await node.apply(image="tiny", state=STARTED)
    await wait_settled(node, VmState.FAILED)
    await wait_idle(node)
    assert node.calls[operation] == 1
    assert node.vm("web1").report.message == "no space"
    node.backend._events.put(Event(uuid="", resync=True))
    await wait_idle(node)
    assert node.calls[operation] == 1
    node.fail = lambda op, _: None
    await node.apply(state=STARTED)
    await wait_settled(node, VmState.RUNNING)
    assert node.calls[operation] == 2


async def test_failed_stop_is_reported_while_the_guest_keeps_running(node: InProcessNode) -> None:
    await node.apply(image="tiny", state=STARTED)
    await wait_settled(node, VmState.RUNNING)
    node.fail = failing("destroy", Code.INTERNAL, "cannot kill it")  # type: ignore[assignment]
    await node.apply(state=STOPPED, force=True)
    await node.wait_called("destroy")
    await wait_settled(node, VmState.RUNNING)
    await wait_idle(node)
    assert (node.calls["destroy"], node.vm("web1").report.message) == (1, "cannot kill it")


async def test_failure_report_is_retried(node: InProcessNode) -> None:
    """A full disk can fail both the step and its report."""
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
    await wait_settled(node, VmState.FAILED)
    assert (refusals, node.vm("web1").report.message) == (3, "no space")


async def test_boot_with_a_failed_report_is_not_mistaken_for_a_stop_in_progress(
    node: InProcessNode,
) -> None:
    await node.apply(image="tiny", state=STARTED)
    await wait_settled(node, VmState.RUNNING)
    await node.apply(state=STOPPED)
    await wait_settled(node, VmState.STOPPED)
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
    await wait_settled(node, VmState.RUNNING)
    assert (refusals, node.calls["start"]) == (2, 2)


async def test_unreachable_hypervisor_does_not_hide_an_earlier_failure(node: InProcessNode) -> None:
    node.fail = failing("start", Code.INTERNAL, "no boot")  # type: ignore[assignment]
    await node.apply(image="tiny", state=STARTED)
    await wait_settled(node, VmState.FAILED)
    node.fail = failing("observe")  # type: ignore[assignment]
    observed = node.calls["observe"]
    node.backend._events.put(Event(uuid="", resync=True))
    await node.wait_called("observe", observed + 3)
    assert node.vm("web1").report.message == "no boot"
    node.fail = lambda op, _: None
    await wait_idle(node)
    assert node.vm("web1").report.message == "no boot"


async def test_guest_that_pauses_again_is_not_resumed_in_a_loop(
    node: InProcessNode,
) -> None:
    await node.apply(image="tiny", state=STARTED)
    await wait_settled(node, VmState.RUNNING)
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
    await wait_settled(node, VmState.PAUSED)
    await node.apply(state=STARTED)
    await node.wait_called("start", 2)
    await wait_settled(node, VmState.PAUSED)
    await wait_idle(node)
    assert node.calls["start"] == 2
    report = node.vm("web1").report
    assert "no space" in report.message
    assert (report.console_offset, report.boot_revision) == (
        booted.console_offset,
        booted.boot_revision,
    ), "resuming is not booting"


async def test_ineffective_define_is_retried_with_backoff(node: InProcessNode) -> None:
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


async def test_vm_can_be_deleted_during_creation(node: InProcessNode) -> None:
    node.fail = failing("define")  # type: ignore[assignment]
    await node.apply(image="tiny", state=STARTED)
    await node.wait_called("define")
    await node.apply(state=ABSENT)
    await node.wait("web1", W.ABSENT)
    assert await node.backend.observe_all() == ()
    assert list((node.root / "vms").iterdir()) == []


async def test_last_of_many_rapid_power_requests_wins(
    node: InProcessNode,
) -> None:
    await node.apply(image="tiny")
    for at in range(20):
        await node.apply(state=STARTED if at % 2 else STOPPED, force=True)
    await node.apply(state=STOPPED, force=True)
    await wait_settled(node, VmState.STOPPED)
    await wait_idle(node)
    (seen,) = await node.backend.observe_all()
    assert seen.state.value == "stopped"


async def test_interrupted_event_stream_is_reopened(
    node: InProcessNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("blixard.reconcile.vm.loop.EVENTS_RETRY_SECONDS", 0.01)
    await node.stop()
    await node.start(serve=False)
    real = node.backend.events
    broken = 2
    reopened = asyncio.Event()

    async def events() -> AsyncIterator[Event]:
        nonlocal broken
        if broken:
            broken -= 1
            raise BlixardError(Code.INTERNAL, "the stream broke")
        reopened.set()
        async for event in real():
            yield event

    node.backend.events = events  # type: ignore[method-assign]
    await node.start_local_loops()
    # Until then, the resynchronization after each interruption would also find the change.
    await reopened.wait()
    await node.apply(image="tiny", state=STARTED)
    await wait_settled(node, VmState.RUNNING)
    await node.backend.force_off_externally(node.vm("web1").uuid)
    await wait_settled(node, VmState.STOPPED)
    assert broken == 0


PHASES = {
    "creating": ("define", STARTED, VmState.RUNNING),
    "starting": ("start", STARTED, VmState.RUNNING),
    "stopping": ("destroy", STOPPED, VmState.STOPPED),
    "deleting": ("undefine", ABSENT, None),
}


@pytest.mark.parametrize("phase", PHASES)
@pytest.mark.parametrize("step_fails", [True, False])
async def test_restart_finishes_interrupted_work(
    node: InProcessNode, phase: str, step_fails: bool
) -> None:
    """If `step_fails` is false, the step succeeds but its report is lost."""
    operation, desired, end = PHASES[phase]
    if phase in {"stopping", "deleting"}:
        await node.apply(image="tiny", state=STARTED)
        await wait_settled(node, VmState.RUNNING)
    if step_fails:
        node.fail = failing(operation)  # type: ignore[assignment]
    else:
        propose = node.node.consensus.propose

        async def reject_reports(payload: bytes) -> object:
            if b"report_vm" in payload or b"remove_vm" in payload:
                raise BlixardError(Code.UNAVAILABLE, "the log is away")
            return await propose(payload)

        node.node.consensus.propose = reject_reports  # type: ignore[method-assign]
    done = node.calls[operation]
    await node.apply(image="tiny", user_data="" if phase in {"stopping", "deleting"} else DATA,
                     state=desired, force=True)  # fmt: skip
    await node.wait_called(operation, done + 1)
    await node.stop()
    node.fail = lambda op, _: None
    await node.start()
    if end is None:
        await node.wait("web1", W.ABSENT)
        assert await node.backend.observe_all() == ()
        return
    await wait_settled(node, end)
    (seen,) = await node.backend.observe_all()
    assert seen.state.value == end.value
    if phase == "starting":
        assert seen.pid == 1, "a guest that runs is not booted again"


async def test_a_restart_keeps_reports_as_they_are(node: InProcessNode) -> None:
    await node.apply("up", image="tiny", state=STARTED)
    await node.apply("down", image="tiny")
    await wait_settled(node, VmState.RUNNING, "up")
    await wait_settled(node, VmState.STOPPED, "down")
    await wait_idle(node)
    before: dict[str, VmReport] = {vm.name: vm.report for vm in node.state.vms.values()}
    index = node.node.consensus.applied_index
    await node.stop()
    await node.start()
    await wait_idle(node)
    assert {vm.name: vm.report for vm in node.state.vms.values()} == before
    # A new leader term adds one log entry.
    assert node.node.consensus.applied_index == index + 1


async def test_closing_waits_for_the_backend_and_leaves_guests_alone(node: InProcessNode) -> None:
    await node.apply("up", image="tiny", state=STARTED)
    await wait_settled(node, VmState.RUNNING, "up")
    await node.apply("late", image="tiny", state=STARTED)
    await node.stop()
    await node.start()
    await wait_settled(node, VmState.RUNNING, "late")
    assert {seen.pid for seen in await node.backend.observe_all()} == {1}


async def test_resync_event_retries_immediately(
    node: InProcessNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("blixard.reconcile.vm.worker.RETRY_SECONDS", (60.0,))
    node.fail = failing("start")  # type: ignore[assignment]
    await node.apply(image="tiny", state=STARTED)
    await node.wait_called("start")
    node.fail = lambda op, _: None
    node.backend._events.put(Event(uuid="", resync=True))
    await wait_settled(node, VmState.RUNNING)


async def test_domain_events_do_not_shorten_the_retry_backoff(
    node: InProcessNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A failing start can itself cause events, so only a caller's change resets the backoff."""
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
    await wait_settled(node, VmState.RUNNING)


@pytest.fixture
def frequent_resync(monkeypatch: pytest.MonkeyPatch) -> None:
    """Shorten the resync interval. Request this fixture before the node fixture."""
    monkeypatch.setattr(loop, "RESYNC_SECONDS", 0.05)


@pytest.mark.usefixtures("frequent_resync")
async def test_periodic_resync_finds_changes_without_an_event(node: InProcessNode) -> None:
    await node.apply(image="tiny", state=STARTED)
    await wait_settled(node, VmState.RUNNING)
    uuid = node.vm("web1").uuid
    records = node.backend._records
    records[uuid] = replace(records[uuid], state=DomainState.PAUSED, reason="a signal")
    await wait_settled(node, VmState.PAUSED)
    assert node.vm("web1").report.message == "a signal"
