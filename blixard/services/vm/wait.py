"""Implements WaitVm, which watches for changes until a VM meets the given conditions."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncGenerator, Callable, Iterable, Mapping
from contextlib import AsyncExitStack, aclosing, suppress
from pathlib import Path

from blixard.aiokit.tasks import cancel_and_wait_all, spawn
from blixard.hypervisor.host.console_boot import boot_inode
from blixard.model import requests as r
from blixard.model.advice import Confirmation, advise
from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.pending_change import ChangeState, PendingChange
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import Power, PowerAction, VmState, WaitCondition
from blixard.scheduler.migration.clone_placement import waiting_message
from blixard.services.base.node_context import NodeContext
from blixard.services.guest import cloud_init
from blixard.services.guest.console import LineSearch, watch_directory
from blixard.services.views import pending_changes
from blixard.services.views import records as views
from blixard.state.cluster import ClusterState
from blixard.state.failover import can_delete_elsewhere
from blixard.state.liveness import unreachable_reason
from blixard.state.vm.live_copy import describe_live_copy

_W = WaitCondition
_CHANGES: Mapping[WaitCondition, Callable[[VmRecord, ClusterState], Iterable[PendingChange]]] = {
    _W.UPDATED: pending_changes.live_changes,
    _W.DISKS_MOVED: pending_changes.disk_moves,
    _W.APPLIED: pending_changes.all_changes,
}
"""The conditions that concern pending changes, each with the changes that it covers."""
_GUEST_OUTPUT = frozenset({_W.CONSOLE, _W.CLOUD_INIT})
"""The conditions that the VM's record does not show, and that `_Waiter` checks."""
_FIRST_CHECK_SECONDS = 5.0
"""The time for which even a wait with a shorter timeout awaits the guest agent's first answer."""


def unmet_conditions(record: VmRecord, conditions: Iterable[WaitCondition]) -> tuple[str, ...]:
    """Return the names of the conditions that a VM does not meet, except `_GUEST_OUTPUT`.

    :raises BlixardError: FAILED_PRECONDITION if the VM has failed and cannot meet the conditions,
        or if the stop or restart that would meet them has failed.
    """
    if record.settled and record.state is VmState.FAILED and _cannot_be_met(record, conditions):
        raise BlixardError(
            Code.FAILED_PRECONDITION, f"VM {record.name} failed: {record.report.message}"
        )
    if record.has_overdue_shutdown:
        _check_shutdown_not_awaited(record, conditions)
    return tuple(c.value for c in conditions if not _is_met(record, c))


def _check_shutdown_not_awaited(record: VmRecord, conditions: Iterable[WaitCondition]) -> None:
    is_restart = record.action is PowerAction.RESTART
    verb, goal = ("restart", _W.RUNNING) if is_restart else ("stop", _W.STOPPED)
    if goal in conditions:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"VM {record.name} did not {verb}: {record.report.message}, and was not powered off. "
            f"To wait again, run {advise(f'vm {verb} {record.name}', Confirmation.POWER_OFF)}. "
            "--grace TIME powers the guest off only after that time. In a task, set force or "
            "stop_timeout",
            reason=Reason.SHUTDOWN_TIMED_OUT,
        )


def _awaited_changes(record: VmRecord, state: ClusterState, condition: WaitCondition) -> list[str]:
    """Describe the pending changes that keep a VM from meeting a condition in `_CHANGES`.

    :raises BlixardError: FAILED_PRECONDITION if one of these changes has failed.
    """
    awaited = []
    for change in _CHANGES[condition](record, state):
        if change.state is ChangeState.FAILED:
            raise change.as_error(record.name)
        if condition is not _W.UPDATED or change.state is ChangeState.APPLYING:
            awaited.append(change.message)
    return awaited


def _cannot_be_met(record: VmRecord, conditions: Iterable[WaitCondition]) -> bool:
    """Return whether a failed VM cannot meet the conditions without intervention."""
    if record.deleting:
        return False
    wants_on = {_W.RUNNING, _W.ADDRESS, _W.DEFINED, _W.PAUSED, _W.AGENT, *_GUEST_OUTPUT}
    wants_off = _W.STOPPED in conditions and record.power is Power.STOPPED
    return wants_off or not wants_on.isdisjoint(conditions)


def _is_met(record: VmRecord, condition: WaitCondition) -> bool:
    state = record.state
    if condition is _W.RUNNING:
        return state is VmState.RUNNING
    if condition is _W.STOPPED:
        return state in {VmState.STOPPED, VmState.FAILED} and record.settled
    if condition is _W.PAUSED:
        return state is VmState.PAUSED and record.settled
    if condition is _W.DEFINED:
        return state not in {VmState.CREATING, VmState.DELETING}
    if condition is _W.ADDRESS:
        is_current = bool(record.report.addresses) and not record.awaited_addresses
        return state is VmState.RUNNING and is_current
    if condition is _W.AGENT:
        return state is VmState.RUNNING and record.report.agent_connected is True
    if condition is _W.COPIED:
        return not record.live_copy
    return not record.detaching if condition is _W.DETACHED else condition in _GUEST_OUTPUT


async def wait_vm(node_ctx: NodeContext, request: r.WaitVmRequest) -> r.WaitVmReply:
    """Wait until all conditions hold at the same time.

    :raises BlixardError: DEADLINE_EXCEEDED after the timeout, listing the unmet conditions;
        NOT_FOUND if the VM does not exist or is deleted. For the condition ABSENT, a missing VM
        counts as success.
    """
    started = time.monotonic()
    waiter = _Waiter(node_ctx, request)
    try:
        deadline = asyncio.get_running_loop().time() + request.timeout_seconds
        async with asyncio.timeout(max(request.timeout_seconds, _FIRST_CHECK_SECONDS)):
            is_met = await waiter.check_conditions()
        if not is_met:
            async with asyncio.timeout_at(deadline):
                await waiter.run()
    except TimeoutError as error:
        raise BlixardError(
            Code.DEADLINE_EXCEEDED, waiter.timeout_message(request.timeout_seconds)
        ) from error
    finally:
        await waiter.close()
    return r.WaitVmReply(
        vm=None if waiter.record is None else views.vm(waiter.record, waiter.state),
        console_line=waiter.line,
        waited_ms=int((time.monotonic() - started) * 1000),
    )


class _Waiter:
    """The state of one WaitVm call: the VM being waited for, and the latest observation."""

    def __init__(self, node_ctx: NodeContext, request: r.WaitVmRequest) -> None:
        self._node_ctx = node_ctx
        self._name = request.name
        self._conditions = [c for c in request.conditions if c not in _CHANGES]
        self._change_conditions = [c for c in request.conditions if c in _CHANGES]
        self._text = request.console_text
        self._reads_console = request.reads_console
        self.state = node_ctx.state
        """The state that contains `record`. A later state may lack the record's volumes."""
        self.record = self.state.vm(request.name)
        self._uuid = "" if self.record is None else self.record.uuid
        self._search: LineSearch | None = None
        self._cloud_init: cloud_init.CloudInitWatch | None = None
        self._boot = (-1, 0)
        self._unmet = tuple(condition.value for condition in request.conditions)
        self.line = ""

    async def run(self) -> None:
        """Check after each change until all conditions are met."""
        watched = self._node_ctx.vm_directory(self._uuid) if self._reads_console else None
        interval = cloud_init.POLL_SECONDS if _W.CLOUD_INIT in self._conditions else None
        async with aclosing(_watch_changes(self._node_ctx, watched, interval)) as changes:
            async for _ in changes:
                if await self.check_conditions():
                    return

    async def check_conditions(self) -> bool:
        """Return whether all conditions are met.

        :raises BlixardError: if they never will be.
        """
        self.state = self._node_ctx.state
        # Look up by UUID, because a new VM with the same name is a different VM.
        self.record = self.state.vms.get(self._uuid)
        if self.record is None:
            if set(self._conditions) == {_W.ABSENT}:
                return True
            problem = "was deleted during the wait" if self._uuid else "does not exist"
            raise BlixardError(Code.NOT_FOUND, f"VM {self._name} {problem}", field="name")
        if self._conditions:  # A wait for pending changes outlasts an outage of the node.
            self._check_node_reachable(self.record)
        unmet = list(unmet_conditions(self.record, self._conditions))
        for condition in self._change_conditions:
            if awaited := _awaited_changes(self.record, self._node_ctx.state, condition):
                unmet.append(f"{condition.value} ({'; '.join(awaited)})")
        has_output = self._reads_console and await self._follow_boot(self.record)
        if self._text and not (has_output and await self._find_text()):
            unmet.append(f"console text {self._text!r}")
        if _W.CLOUD_INIT in self._conditions and not (
            has_output and self._cloud_init and await self._cloud_init.has_finished(self.record)
        ):
            unmet.append(_W.CLOUD_INIT.value)
        self._unmet = tuple(unmet)
        return not unmet

    def _check_node_reachable(self, record: VmRecord) -> None:
        """Raise if the VM's node is unreachable.

        An unreachable node can neither change the VM nor report the VM's state, so waiting would
        only end in a timeout. The error does not cancel a requested change, such as a start. The
        node applies that change after reconnecting.
        """
        if not (outage := unreachable_reason(self._node_ctx.state, record.node)):
            return
        if set(self._conditions) == {_W.DEFINED} and _is_met(record, _W.DEFINED):
            return
        recover = advise(f"vm recover {record.name}", Confirmation.HOST_IS_OFF)
        advice = (
            f". To let another node delete the VM, run {recover}"
            if can_delete_elsewhere(self._node_ctx.state, record)
            else ""
        )
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"VM {record.name}: {outage}. The desired state is saved, and will be applied when "
            f"the node is reachable again{advice}",
            field="node",
        )

    async def _follow_boot(self, record: VmRecord) -> bool:
        """Point the readers at the guest's latest start. Return False while a start is pending."""
        if record.node != self._node_ctx.node:
            message = f"VM {record.name} and its console log migrated to {record.node}: try again"
            raise BlixardError(Code.UNAVAILABLE, message, retry_after=0.1)
        if record.power is Power.RUNNING and not record.settled:
            return False  # the log still holds the output of an earlier boot
        log = self._node_ctx.console_log(record.uuid)
        offset = record.report.console_offset
        boot = (offset, await asyncio.to_thread(boot_inode, log, offset))
        if self._boot != boot:
            await self.close()
            self._boot, self.line = boot, ""
            if self._text:
                self._search = LineSearch(log, self._text, *boot)
            if _W.CLOUD_INIT in self._conditions:
                self._cloud_init = cloud_init.CloudInitWatch(self._node_ctx, log, *boot)
        return True

    async def _find_text(self) -> bool:
        assert self._search is not None
        self.line = self.line or await asyncio.to_thread(self._search.find_line)
        return bool(self.line)

    async def close(self) -> None:
        """Close the console log."""
        for reader in (self._search, self._cloud_init):
            if reader is not None:
                await asyncio.to_thread(reader.close)

    def timeout_message(self, seconds: float) -> str:
        """Return the error message for a timeout."""
        assert self.record is not None
        message = self.record.report.message if self._conditions else ""
        message = waiting_message(self._node_ctx.state, self.record) or message
        message = "; ".join(filter(None, (message, describe_live_copy(self.record))))
        return (
            f"after {seconds:g} s, VM {self._name} is {self.record.state.value}, still waiting "
            f"for: {', '.join(self._unmet)}" + (f" ({message})" if message else "")
        )


async def _watch_changes(
    node_ctx: NodeContext, directory: Path | None, interval_seconds: float | None
) -> AsyncGenerator[None, None]:
    """Yield immediately, and then after each change to the state or to a file in `directory`.

    With `interval_seconds`, also yield after that time without a change.
    """
    wake = asyncio.Event()
    failures: list[BaseException] = []

    def on_failure(error: BaseException) -> None:
        failures.append(error)
        wake.set()

    async def watch_state() -> None:
        async for _ in node_ctx.consensus.watch():
            wake.set()
        raise BlixardError(Code.UNAVAILABLE, "this node is stopping", retry_after=1.0)

    async def watch_files(path: Path) -> None:
        async with AsyncExitStack() as stack:
            watch = await watch_directory(stack, path)
            wake.set()  # catch up on writes from before the watch began
            while watch is not None and await watch.changed():
                wake.set()

    tasks = [spawn(watch_state(), name="wait: state", on_failure=on_failure)]
    try:
        while not failures:
            # Start watching the directory once it exists. The node creates the directory when it
            # defines the VM. That step also changes the cluster state, which wakes this loop.
            if directory is not None and await asyncio.to_thread(directory.is_dir):
                watcher = watch_files(directory)
                tasks.append(spawn(watcher, name="wait: console", on_failure=on_failure))
                directory = None
            yield
            with suppress(TimeoutError):
                async with asyncio.timeout(interval_seconds):
                    await wake.wait()
            wake.clear()
        raise failures[0]
    finally:
        await cancel_and_wait_all(tasks)
