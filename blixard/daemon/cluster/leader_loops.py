"""Runs the cluster-wide loops, which act mainly on the leader and need no hypervisor."""

from __future__ import annotations

import os
from collections.abc import Callable

from blixard.config.settings import Settings
from blixard.daemon.cluster.timekeeping import clock_loop
from blixard.model.errors import BlixardError
from blixard.model.requests import HealthCheckRequest
from blixard.reconcile.cluster.clock_report_loop import ClockReportLoop
from blixard.reconcile.cluster.clock_skew import Clocks
from blixard.reconcile.cluster.liveness_loop import SilenceLoop, SilencePorts
from blixard.reconcile.cluster.member_loop import MemberLoop, MemberPorts
from blixard.reconcile.drain.deadline_loop import DeadlineLoop
from blixard.reconcile.drain.loop import PlanLoop, PlanPorts
from blixard.reconcile.drain.steps import Caps
from blixard.services.base.node_context import Ask


class Part:
    """The loops for membership, liveness, clock skew and multi-VM operations. Run until closed.

    :param ask: calls another node.
    :param on_failure: called on an unexpected exception in a loop.
    """

    def __init__(
        self,
        ports: MemberPorts,
        ask: Ask,
        clocks: Clocks,
        settings: Settings,
        *,
        on_failure: Callable[[BaseException], None],
    ) -> None:
        async def answers(node: str) -> bool:
            try:
                await ask(node, HealthCheckRequest())
            except BlixardError:
                return False
            return True

        silence = SilencePorts(
            node=ports.node,
            state=ports.state,
            membership=ports.membership,
            answers=answers,
            propose=ports.propose,
        )
        times = clock_loop(
            ports.node,
            clocks,
            state=ports.state,
            ask=ask,
            membership=ports.membership,
            on_failure=on_failure,
        )
        plans = PlanPorts(
            state=ports.state,
            watch=ports.watch,
            propose=ports.propose,
            membership=ports.membership,
            age_ms=lambda: clocks.age_ms(ports.state().age_ms),
            random=os.urandom,
            caps=Caps(settings.migration.at_once, settings.migration.cluster_at_once),
            stop_timeout_seconds=settings.vm.stop_timeout_seconds,
        )
        self.members = MemberLoop(ports, on_failure=on_failure)
        self._loops = (
            self.members,
            SilenceLoop(silence, on_failure=on_failure),
            times,
            ClockReportLoop(
                ports.node, clocks, state=ports.state, propose=ports.propose, on_failure=on_failure
            ),
            PlanLoop(plans, on_failure=on_failure),
            DeadlineLoop(plans, on_failure=on_failure),
        )

    def start(self) -> None:
        """Start the loops. The engine must have started."""
        for loop in self._loops:
            loop.start()

    async def close(self) -> None:
        """Stop the loops between steps. The next leader continues the work."""
        for loop in self._loops:
            await loop.close()
