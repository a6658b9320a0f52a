"""The control loop that balances the load of the nodes.

The loop runs on every node and acts only while that node is the leader. The loop starts one
ordinary migration at a time, and not a batch operation, because a batch operation would keep an
operator from draining a node.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass

import structlog
from msgspec.structs import replace

from blixard.aiokit.supervision import spawn_restarting
from blixard.aiokit.tasks import cancel_and_wait
from blixard.model.balancing import BalancingMigration, LoadEvaluation
from blixard.model.errors import BlixardError
from blixard.model.placement import BalanceMode
from blixard.reconcile.drain.loop import BatchPorts
from blixard.reconcile.outcomes import raise_if_refused
from blixard.scheduler.drain.balance_plan import plan_automatic_migration
from blixard.state.migration import balancing

_log = structlog.get_logger(__name__)

EVALUATION_SECONDS = 60.0


@dataclass
class LatestLoad:
    """Holds the latest evaluation for status calls and metrics. Only the leader has one."""

    evaluation: LoadEvaluation | None = None


class BalancingLoop:
    """Runs until closed. `on_failure` is called if the loop itself crashes.

    :param evaluate: gathers the load of the nodes, and recommends migrations.
    :param latest: receives each evaluation.
    """

    def __init__(
        self,
        ports: BatchPorts,
        evaluate: Callable[[], Awaitable[LoadEvaluation]],
        latest: LatestLoad,
        *,
        on_failure: Callable[[BaseException], None],
    ) -> None:
        self._ports = ports
        self._evaluate = evaluate
        self._latest = latest
        self._on_failure = on_failure
        self._task: asyncio.Task[None] | None = None

    def start(self) -> None:
        """Start the loop. The consensus engine must have started."""
        self._task = spawn_restarting(self._run, name="load balancing", on_failure=self._on_failure)

    async def close(self) -> None:
        """Stop the loop. A migration that has started continues."""
        await cancel_and_wait(self._task)

    async def _run(self) -> None:
        ports = self._ports
        async for status in ports.membership.watch_status():
            while status.is_leader and ports.membership.status().is_leader:
                rules = ports.state().placement_rules
                is_enabled = rules.balance_mode is not BalanceMode.DISABLED
                self._latest.evaluation = await self._balance() if is_enabled else None
                if rules is ports.state().placement_rules and not await self._wait():
                    return
            self._latest.evaluation = None

    async def _wait(self) -> bool:
        """Wait for the next evaluation or a change of the rules. False if the node is stopping."""
        changes = self._ports.watch(lambda: (self._ports.state().placement_rules,))
        await anext(changes, None)
        with suppress(TimeoutError):
            async with asyncio.timeout(EVALUATION_SECONDS):
                return await anext(changes, None) is not None
        return True

    async def _balance(self) -> LoadEvaluation:
        """Evaluate the load and, in automatic mode, start the first recommended migration."""
        ports = self._ports
        # The plan is outdated if a migration ends during the evaluation, so check first. The
        # state's rules check again when the migration starts.
        blocker = balancing.migration_blocker(ports.state(), ports.age_ms())
        try:
            evaluation = await self._evaluate()
        except BlixardError as error:
            _log.info("failed to evaluate the load", error=str(error))
            return LoadEvaluation(message=f"cannot evaluate the load: {error.message}")
        is_automatic = ports.state().placement_rules.balance_mode is BalanceMode.AUTOMATIC
        if not is_automatic or not evaluation.recommendations:
            return evaluation
        first, *others = evaluation.recommendations
        if blocker := blocker or await self._try_migration(first):
            return replace(evaluation, message=f"{evaluation.message}; waiting: {blocker}")
        message = f"{evaluation.message}; started to migrate VM {first.name} to {first.target}"
        return replace(evaluation, message=message, recommendations=tuple(others))

    async def _try_migration(self, recommended: BalancingMigration) -> str:
        """Start a migration. Return the reason why it has not started, or ''."""
        ports = self._ports
        log = _log.bind(vm=recommended.name, to=recommended.target)
        try:
            body = plan_automatic_migration(ports.state(), recommended, ports.random(4).hex())
            raise_if_refused(await ports.propose(body))
        except BlixardError as error:
            log.info("failed to begin a migration for load balancing", error=str(error))
            return error.message
        log.info("began a migration for load balancing", reason=recommended.reason)
        return ""
