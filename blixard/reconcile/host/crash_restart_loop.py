"""Restarts this node's crashed guests after their delay. `blixard.state.vm.crashes` has the rules.

The delay runs on this node's monotonic clock, and starts again if the daemon restarts.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

import structlog

from blixard.aiokit.tasks import cancel_and_wait, cancel_and_wait_all, spawn
from blixard.model.errors import BlixardError
from blixard.model.replicated.crashes import RestartCrashedVm
from blixard.reconcile.local_vms import LocalVms
from blixard.reconcile.ports import ReconcilePorts
from blixard.state.catch_up_status import may_lack_newer_copies
from blixard.state.vm import crashes

_log = structlog.get_logger(__name__)

BLOCKED_POLL_SECONDS = 1.0
REFUSED_RETRY_SECONDS = 60.0
"""The pause after a refused restart, for example for lack of memory.

The pause is long because each refusal adds an audit record.
"""


class CrashRestartLoop:
    """Runs until closed.

    :param on_restart: called after each restart that this node has requested.
    :param on_failure: called if the loop itself crashes.
    """

    def __init__(
        self,
        ports: ReconcilePorts,
        *,
        on_restart: Callable[[], None],
        on_failure: Callable[[BaseException], None],
    ) -> None:
        self._ports = ports
        self._on_restart = on_restart
        self._on_failure = on_failure
        self._task: asyncio.Task[None] | None = None
        self._restarts: dict[RestartCrashedVm, asyncio.Task[None]] = {}

    def start(self) -> None:
        """Start the loop."""
        self._task = spawn(self._run(), name="crash restarts", on_failure=self._on_failure)

    async def close(self) -> None:
        """Stop the loop. Restarts that are still waiting resume with the next daemon."""
        await cancel_and_wait(self._task)
        await cancel_and_wait_all(self._restarts.values())

    async def _run(self) -> None:
        ports = self._ports
        crashed = LocalVms(ports.node, lambda vm: crashes.pending_crash(vm) is not None)
        async for _ in ports.watch(lambda: (ports.state().vms,)):
            self._restarts = {key: task for key, task in self._restarts.items() if not task.done()}
            crashed.refresh(ports.state())
            for vm in crashed.vms.values():
                crash = crashes.pending_crash(vm)
                assert crash is not None
                command = RestartCrashedVm(uuid=vm.uuid, power_generation=crash.power_generation)
                if command not in self._restarts:
                    work = self._restart(command, crashes.delay_seconds(crash))
                    self._restarts[command] = spawn(
                        work, name=f"restart of {vm.name}", on_failure=self._on_failure
                    )

    async def _restart(self, command: RestartCrashedVm, delay_seconds: float) -> None:
        """Propose the restart after the delay, and retry for as long as the restart is pending."""
        ports = self._ports
        while True:
            await asyncio.sleep(delay_seconds)
            state, delay_seconds = ports.state(), BLOCKED_POLL_SECONDS
            vm = state.vms.get(command.uuid)
            if vm is None or (vm.node, vm.power_generation) != (
                ports.node,
                command.power_generation,
            ):
                return
            if crashes.pending_crash(vm) is None:
                return
            if crashes.restart_blocker(state, vm) or may_lack_newer_copies(state):
                continue
            try:
                outcome = await ports.propose(command)
            except BlixardError as error:
                _log.info("failed to request a restart", vm=vm.name, error=str(error))
                continue
            if outcome.code is None:
                _log.warning("restarting a crashed guest", vm=vm.name, crash=vm.report.message)
                self._on_restart()
                return
            _log.warning("restart of a crashed guest refused", vm=vm.name, error=outcome.message)
            delay_seconds = REFUSED_RETRY_SECONDS
