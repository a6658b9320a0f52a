"""Runs the cluster-wide control loops, which need no hypervisor.

Every node runs these loops, but most of them act only while this node is the leader.
"""

from __future__ import annotations

import os
from collections.abc import Awaitable, Callable
from functools import partial

from blixard.config.settings import Settings
from blixard.daemon.cluster.timekeeping import make_clock_loop
from blixard.model.balancing import LoadEvaluation
from blixard.model.errors import BlixardError
from blixard.model.requests import HealthCheckRequest
from blixard.reconcile.cluster.clock_report_loop import ClockReportLoop
from blixard.reconcile.cluster.clock_skew import Clocks
from blixard.reconcile.cluster.flush_report_loop import FlushReportLoop
from blixard.reconcile.cluster.leadership_transfer import LeadershipTransfer
from blixard.reconcile.cluster.liveness_loop import LivenessLoop, LivenessPorts
from blixard.reconcile.cluster.member_loop import MemberLoop, MemberPorts
from blixard.reconcile.drain.balancing_loop import BalancingLoop, LatestLoad
from blixard.reconcile.drain.clone_loop import CloneMigrationLoop
from blixard.reconcile.drain.deadline_loop import DeadlineLoop
from blixard.reconcile.drain.loop import BatchLoop, BatchPorts
from blixard.reconcile.drain.steps import ConcurrencyLimits
from blixard.reconcile.ha.bmc_check_loop import BmcCheckLoop
from blixard.reconcile.ha.bmc_fencing import ask_bmc
from blixard.reconcile.ha.bmc_ports import BmcPorts
from blixard.reconcile.ha.leader_loop import HaLeaderLoop, HaPorts
from blixard.scheduler.ha.timings import timings_for_lease
from blixard.services.base.node_context import PeerCaller


class LeaderLoops:
    """The loops for membership, liveness, clock skew, failover, balancing and batch operations.

    A batch operation acts on many VMs, for example to move all VMs off a node.

    :param call_peer: calls another node.
    :param on_failure: called on an unexpected exception in a loop.
    """

    def __init__(
        self,
        ports: MemberPorts,
        call_peer: PeerCaller,
        clocks: Clocks,
        settings: Settings,
        *,
        flush_reports: FlushReportLoop,
        bmc_ports: BmcPorts,
        evaluate_load: Callable[[], Awaitable[LoadEvaluation]],
        latest_load: LatestLoad,
        on_failure: Callable[[BaseException], None],
    ) -> None:
        async def is_reachable(node: str) -> bool:
            try:
                await call_peer(node, HealthCheckRequest())
            except BlixardError:
                return False
            return True

        liveness_ports = LivenessPorts(
            node=ports.node,
            state=ports.state,
            membership=ports.membership,
            probe=is_reachable,
            propose=ports.propose,
        )
        leadership = LeadershipTransfer(
            state=ports.state, membership=ports.membership, clocks=clocks
        )
        clock_loop = make_clock_loop(
            ports.node,
            clocks,
            state=ports.state,
            call_peer=call_peer,
            membership=ports.membership,
            on_polled=leadership.transfer_if_better,
            on_failure=on_failure,
        )
        batch_ports = BatchPorts(
            state=ports.state,
            watch=ports.watch,
            propose=ports.propose,
            membership=ports.membership,
            age_ms=lambda: clocks.age_ms(ports.state().age_ms),
            random=os.urandom,
            limits=ConcurrencyLimits(
                settings.migration.at_once, settings.migration.cluster_at_once
            ),
            stop_timeout_seconds=settings.vm.stop_timeout_seconds,
        )
        ha_ports = HaPorts(
            state=ports.state,
            membership=ports.membership,
            read_index=ports.read_index,
            propose=ports.propose,
            age_ms=batch_ports.age_ms,
            timings=timings_for_lease(
                settings.ha.lease_seconds * 1000,
                cold_start_wait_ms=settings.ha.cold_start_wait_seconds * 1000,
            ),
            ask_bmc=partial(ask_bmc, bmc_ports),
        )
        self.members = MemberLoop(ports, on_failure=on_failure)
        self._loops = (
            self.members,
            BmcCheckLoop(bmc_ports, on_failure=on_failure),
            LivenessLoop(liveness_ports, on_failure=on_failure),
            clock_loop,
            flush_reports,
            ClockReportLoop(
                ports.node, clocks, state=ports.state, propose=ports.propose, on_failure=on_failure
            ),
            BatchLoop(batch_ports, on_failure=on_failure),
            CloneMigrationLoop(batch_ports, on_failure=on_failure),
            DeadlineLoop(batch_ports, on_failure=on_failure),
            BalancingLoop(batch_ports, evaluate_load, latest_load, on_failure=on_failure),
            HaLeaderLoop(ha_ports, on_failure=on_failure),
        )

    def start(self) -> None:
        """Start the loops. The consensus engine must have started."""
        for loop in self._loops:
            loop.start()

    async def close(self) -> None:
        """Stop each loop after its current step. The next leader resumes unfinished operations."""
        for loop in self._loops:
            await loop.close()
