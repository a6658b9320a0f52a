"""The control loop that keeps a host's security group filters current.

The filters are also loaded before a guest in a security group starts. This loop updates the filters
when rules, VM labels or tap devices change, and restores the filters after a reload of the host's
firewall.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

import structlog

from blixard.aiokit.blocking import in_thread
from blixard.aiokit.tasks import cancel_all, spawn
from blixard.aiokit.wakeup import wait_for_event
from blixard.model.errors import BlixardError
from blixard.reconcile.host.security_policy import PolicyView
from blixard.reconcile.ports import ReconcilePorts

_log = structlog.get_logger(__name__)

DEBOUNCE_SECONDS = 0.05
"""The pause between two rounds, so that a burst of changes causes one round."""
RETRY_SECONDS = 2.0


class SecurityGroupLoop:
    """Runs until closed. `on_failure` is called if the loop itself crashes.

    :param export_path: receives a copy of the filters, for the host's firewall to include.
    :param wake_vm: wakes the worker of the VM with the given UUID.
    :param on_filtered: called after each successful round with the number of filtered interfaces.
    :param on_outdated: called after each round with whether the round has failed.
    """

    def __init__(
        self,
        ports: ReconcilePorts,
        *,
        export_path: Path,
        wake_vm: Callable[[str], None],
        on_filtered: Callable[[int], None],
        on_outdated: Callable[[bool], None],
        on_failure: Callable[[BaseException], None],
    ) -> None:
        self._ports = ports
        self._enforcer = ports.backend.security_groups
        self._export_path, self._wake_vm = export_path, wake_vm
        self._on_filtered, self._on_outdated = on_filtered, on_outdated
        self._on_failure = on_failure
        self._view = PolicyView(ports.node, ports.state)
        self._wakeup = asyncio.Event()
        self._tasks: list[asyncio.Task[None]] = []

    def start(self) -> None:
        """Start the loop. Call this before any guest is started."""
        self._enforcer.use(
            self._view, self._export_path, lambda uuid: uuid in self._ports.state().vms
        )
        for work in (self._watch(), self._reconcile()):
            self._tasks.append(spawn(work, name="security groups", on_failure=self._on_failure))

    def confirm(self) -> None:
        """Record that a quorum has confirmed that this node's state is current.

        Until this call, the filters that an earlier daemon has left are not replaced.
        """
        self._enforcer.confirm()
        self._wakeup.set()

    async def close(self) -> None:
        """Stop the loop. The filters stay, because their guests keep running."""
        await cancel_all(*self._tasks)

    async def _watch(self) -> None:
        """Wake the loop when the policy changes.

        Once there is a security group or an isolated VM, also wake the loop when the host's tap
        devices or firewall rules change.
        """
        seen, watches_host = None, False
        with ExitStack() as stack:
            async for _ in self._ports.watch():
                if (policy := self._view()) is not seen:
                    seen = policy
                    has_filters = policy.groups or policy.nics or policy.blocks_loopback
                    if has_filters and not watches_host:
                        watches_host = True
                        stack.enter_context(self._enforcer.watch(self._wakeup.set))
                    self._wakeup.set()
                await asyncio.sleep(DEBOUNCE_SECONDS)

    async def _reconcile(self) -> None:
        problem = ""
        self._wakeup.set()
        while True:
            timeout = RETRY_SECONDS if problem else self._enforcer.recheck_seconds()
            await wait_for_event(self._wakeup, timeout)
            self._wakeup.clear()
            try:
                self._on_filtered(await in_thread(self._enforcer.sync))
                problem = ""
            except BlixardError as error:
                if error.message != problem:
                    _log.error("failed to apply the security groups", error=error.message)
                problem = error.message
            self._report(problem)
            await asyncio.sleep(DEBOUNCE_SECONDS)

    def _report(self, problem: str) -> None:
        self._on_outdated(bool(problem))
        note = f"failed to apply the security groups, so the guest may be disconnected: {problem}"
        notes = self._ports.security_group_notes
        old, new = dict(notes), dict.fromkeys(self._view().local_vms if problem else (), note)
        notes.clear()
        notes.update(new)
        for uuid in {uuid for uuid, _ in old.items() ^ new.items()}:
            self._wake_vm(uuid)
