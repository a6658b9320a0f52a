"""Delays the end of a guest in a handover until its replicas have the last changes."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Coroutine, Iterable
from typing import Any

import structlog

from blixard.aiokit.tasks import spawn
from blixard.model.errors import BlixardError
from blixard.model.replicated.records import VmRecord
from blixard.reconcile.fencing import SendLastChanges
from blixard.scheduler.faults import can_send_last_changes
from blixard.state.cluster import ClusterState

_log = structlog.get_logger(__name__)

DEADLINE_SECONDS = 20.0
"""The longest delay. It is half of the time for which `vm recover` waits for the guest's end."""


class LastChanges:
    """Runs `send` once for each handover. Without `send`, no handover is delayed.

    :param start_task: starts a task that ends with the lease loop.
    :param on_done: called when a handover need not wait any longer.
    """

    def __init__(
        self,
        start_task: Callable[[Coroutine[Any, Any, None]], asyncio.Task[None]],
        on_done: Callable[[], None],
    ) -> None:
        self._start_task = start_task
        self._on_done = on_done
        self._tasks: dict[tuple[str, int], asyncio.Task[None]] = {}
        self.send: SendLastChanges | None = None

    def pending(
        self, state: ClusterState, vms: Iterable[VmRecord], lost: Collection[str]
    ) -> set[str]:
        """Begin the due transfers, and return the VMs whose guests must not be killed yet.

        :param vms: the node's VMs that are being handed over.
        :param lost: the guests that the guard has already been told to kill.
        """
        wanted = {
            (vm.uuid, vm.current_handover.id)
            for vm in vms
            if vm.current_handover and vm.uuid not in lost and can_send_last_changes(state, vm)
        }
        for key in self._tasks.keys() - wanted:
            self._tasks.pop(key).cancel()
        if self.send is not None:
            for key in sorted(wanted - self._tasks.keys()):
                self._tasks[key] = self._start_task(_send_in_time(self.send, key[0]))
                self._tasks[key].add_done_callback(lambda _: self._on_done())
        return {uuid for (uuid, _), task in self._tasks.items() if not task.done()}


async def _send_in_time(send: SendLastChanges, uuid: str) -> None:
    # A backend call outlasts its cancellation if the hypervisor hangs, so it needs its own task.
    sending = spawn(send(uuid), name="last changes", on_failure=lambda error: None)
    try:
        await asyncio.wait_for(asyncio.shield(sending), DEADLINE_SECONDS)
    except (BlixardError, TimeoutError) as error:
        why = str(error) or "timed out"
        _log.warning("failed to send the last changes before a failover", uuid=uuid, error=why)
    finally:
        sending.cancel()
