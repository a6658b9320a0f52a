"""Checks each BMC daily, so that a wrong address is found before a host fails."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

import structlog

from blixard.aiokit.supervision import spawn_restarting
from blixard.aiokit.tasks import cancel_and_wait_all
from blixard.aiokit.wakeup import wait_for_event
from blixard.bmc import controller
from blixard.model.errors import BlixardError
from blixard.model.replicated.bmc import BmcRecord, BmcState, ReportBmcCheck
from blixard.reconcile.ha.bmc_ports import BmcPorts
from blixard.state.cluster import ClusterState
from blixard.state.liveness import unreachable_since

_log = structlog.get_logger(__name__)

CHECK_INTERVAL_MS = 86_400_000
RECHECK_INTERVAL_MS = 900_000
"""The interval after a failed check. Some BMCs lock an account after frequent failed logins."""
POLL_SECONDS = 60.0
CONCURRENT_CHECKS = 4


def checking_node(state: ClusterState, node: str) -> str:
    """Return the node that checks the BMC of `node`.

    A voter other than `node` is preferred, because only a voter can become the leader and fence
    through the BMC. Also, a host often cannot reach its own BMC through a network port that the
    host and the BMC share.
    """
    others = (
        voter.name
        for voter in state.voters()
        if voter.is_full_voter and voter.name != node and not unreachable_since(state, voter.name)
    )
    return next(others, node)


def is_check_due(state: ClusterState, bmc: BmcRecord, now_ms: int) -> bool:
    """Return whether the BMC should be checked now."""
    interval_ms = CHECK_INTERVAL_MS if bmc.is_verified else RECHECK_INTERVAL_MS
    is_old = abs(now_ms - bmc.checked_at_ms) >= interval_ms
    return bmc.check_requested or (is_old and not unreachable_since(state, bmc.node))


class BmcCheckLoop:
    """Runs until closed. `on_failure` is called if the loop itself crashes."""

    def __init__(self, ports: BmcPorts, *, on_failure: Callable[[BaseException], None]) -> None:
        self._ports = ports
        self._on_failure = on_failure
        self._wakeup = asyncio.Event()
        self._slots = asyncio.Semaphore(CONCURRENT_CHECKS)
        self._tasks: list[asyncio.Task[None]] = []

    def start(self) -> None:
        """Start the loop. The consensus engine must have started."""
        for work in (self._watch_state, self._run):
            self._tasks.append(
                spawn_restarting(work, name="BMC checks", on_failure=self._on_failure)
            )

    async def close(self) -> None:
        """Stop the loop, and cancel the checks in progress."""
        await cancel_and_wait_all(self._tasks)

    async def _watch_state(self) -> None:
        state = self._ports.state
        async for _ in self._ports.watch(lambda: (state().bmcs, state().nodes, state().members)):
            self._wakeup.set()

    async def _run(self) -> None:
        ports = self._ports
        while True:
            await wait_for_event(self._wakeup, POLL_SECONDS)
            self._wakeup.clear()  # Cleared before the work, so that no wake-up is lost.
            state, now_ms = ports.state(), ports.now_ms()
            async with asyncio.TaskGroup() as checks:
                for bmc in state.bmcs.values():
                    is_due = is_check_due(state, bmc, now_ms)
                    if is_due and checking_node(state, bmc.node) == ports.node:
                        checks.create_task(self._check_and_report(bmc))

    async def _check_and_report(self, bmc: BmcRecord) -> None:
        async with self._slots:
            report = await self._check(bmc)
        if report.state is None and not bmc.check_requested:
            # Report a skipped check only if a user requested the check. The next poll tries again.
            return
        if report.state is not BmcState.VERIFIED:
            _log.warning("BMC check failed", node=bmc.node, reason=report.message)
        try:
            await self._ports.propose(report)
        except BlixardError as error:
            _log.info("failed to record a BMC check", node=bmc.node, error=str(error))

    async def _check(self, bmc: BmcRecord) -> ReportBmcCheck:
        try:
            host_ids = await self._ports.hardware_ids(bmc.node)
            result = await controller.check(self._ports.login(bmc), host_ids)
            if result.state is not BmcState.VERIFIED:
                # Check that the host still responds. If the host has just failed, even the right
                # BMC may report "off" or not respond, so the check is skipped instead of failed.
                await self._ports.hardware_ids(bmc.node)
        except BlixardError as error:
            message = f"the check was skipped: {error.message}"
            return ReportBmcCheck(node=bmc.node, revision=bmc.revision, state=None, message=message)
        return ReportBmcCheck(
            node=bmc.node,
            revision=bmc.revision,
            state=result.state,
            message=result.message,
            hardware_id=result.hardware_id,
        )
