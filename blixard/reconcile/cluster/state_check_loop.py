"""Hashes the state at each `CheckState` entry, and proposes those entries while this node leads.

`blixard.services.problems.divergence` compares the nodes' digests.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

import structlog

from blixard.aiokit.supervision import spawn_restarting
from blixard.aiokit.tasks import cancel_and_wait_all
from blixard.model.errors import BlixardError
from blixard.model.replicated.state_check import CheckState, StateDigest
from blixard.reconcile.cluster.member_loop import MemberPorts
from blixard.state import codec
from blixard.state.machine import StateMachine

_log = structlog.get_logger(__name__)


class StateCheckLoop:
    """Runs until closed. `on_failure` is called if the loop itself crashes."""

    def __init__(
        self,
        ports: MemberPorts,
        machine: StateMachine,
        interval_seconds: float,
        on_failure: Callable[[BaseException], None],
    ) -> None:
        self._ports = ports
        self._machine = machine
        self._interval_seconds = interval_seconds
        self._on_failure = on_failure
        self._tasks: set[asyncio.Task[None]] = set()

    def start(self) -> None:
        """Start the loop; the consensus engine must have started."""
        for work in (self._propose_checks, self._hash_states):
            self._tasks.add(spawn_restarting(work, name="state check", on_failure=self._on_failure))

    async def close(self) -> None:
        """Stop the loop."""
        await cancel_and_wait_all(self._tasks)

    async def _propose_checks(self) -> None:
        while True:
            await asyncio.sleep(self._interval_seconds)
            state = self._machine.state
            if len(state.members) > 1 and self._ports.membership.status().is_leader:
                try:
                    await self._ports.propose(CheckState())
                except BlixardError as error:
                    _log.info("failed to start a check of the state", error=str(error))

    async def _hash_states(self) -> None:
        machine, hashed = self._machine, None
        async for _ in self._ports.watch(lambda: (machine.last_check,)):
            while (check := machine.last_check) is not None and check is not hashed:
                # If the state is replaced meanwhile, the result goes to the discarded queue.
                digests, hashed = machine.digests, check
                tables = await asyncio.to_thread(codec.table_digests, check.state)
                digests.append(StateDigest(index=check.log_index, tables=tables))
