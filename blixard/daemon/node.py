"""Builds the base of a node: the consensus engine, the state, the audit log and the clocks."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import AsyncExitStack, suppress
from functools import partial
from pathlib import Path

import structlog

from blixard import __version__
from blixard.aiokit.blocking import in_thread
from blixard.aiokit.supervision import ContainedError
from blixard.config.settings import Settings
from blixard.consensus.fatal import exit_process
from blixard.consensus.ports import Consensus
from blixard.consensus.raft.engine import RaftEngine
from blixard.consensus.raft.ports import Network
from blixard.daemon.cluster.engines import make_engine
from blixard.daemon.cluster.log_disk import LogDisk, locate_log
from blixard.daemon.cluster.registration import NodeRegistration
from blixard.daemon.cluster.timekeeping import make_clocks, unix_ms
from blixard.daemon.host.systemd import notify
from blixard.daemon.telemetry.audit_writer import AuditWriter
from blixard.daemon.telemetry.audited_state import audited_state_machine, open_audit_log
from blixard.daemon.telemetry.consensus_metrics import MeteredConsensus
from blixard.hypervisor.bulk.budget import BulkBudget
from blixard.model.data_version import DataVersion
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import Outcome
from blixard.observability.metrics import Metrics
from blixard.reconcile.cluster.flush_report_loop import FlushReportLoop
from blixard.security.audit.trail import AuditTrail
from blixard.security.node_identity import NodeIdentity
from blixard.state.cluster import ClusterState

_log = structlog.get_logger(__name__)

MIB = 1024**2
MEMBERSHIP_WAIT_SECONDS = 10.0
STOPPING = "stopping"


def exit_on_crash(error: BaseException) -> None:
    """Exit after an unexpected exception in a background task, so that systemd restarts blixardd.

    Guests are not affected. A daemon that continued without the task would fail silently. A
    `ContainedError` is only logged, because its task tries again.
    """
    if isinstance(error, ContainedError):
        _log.error("internal error, trying again", task=error.task, exc_info=error.__cause__)
        return
    _log.critical("background task crashed", exc_info=error)
    exit_process(f"a background task crashed: {error!r}")


class Node:
    """The parts of a node that can be built from its settings alone.

    Call `open`, then `wait_for_state`.

    `not_ready_reason` says why the node does not serve yet, and is '' once it does. The /ready
    endpoint and systemd show this text.

    :param network: carries the engine's messages to the other nodes.
    :param now_ms: Unix time in milliseconds.
    :param on_failure: called on an unexpected exception in a background task.
    """

    def __init__(
        self,
        settings: Settings,
        network: Network,
        *,
        now_ms: Callable[[], int] = unix_ms,
        on_failure: Callable[[BaseException], None] = exit_on_crash,
    ) -> None:
        self.settings = settings
        self._on_failure = on_failure
        self.not_ready_reason = "starting"
        self.data_dir = Path(settings.node.data_dir)
        self.metrics = Metrics(version=__version__, node=settings.node.name)
        self.bulk = BulkBudget(
            settings.bulk.max_mib_per_second * MIB, self.metrics.bulk.count_copied
        )
        self.metrics.bulk.limit.set(self.bulk.rate.bytes_per_second)
        self.clocks = make_clocks(settings, now_ms, lambda: self.state)
        self.audit = AuditTrail(
            self.data_dir / "audit", keep_bytes=settings.audit.keep_mb * MIB or None
        )
        self._audit_writer = AuditWriter(self.audit, on_failure=on_failure)
        self.machine = audited_state_machine(self.audit)
        self.engine = make_engine(
            settings,
            self.machine,
            network,
            name_of=self._name_of,
            before_snapshot=self.audit.flush_through,
            on_flush=self._record_flush,
        )
        self.log_disk = LogDisk()
        self.flush_reports = FlushReportLoop(
            settings.node.name,
            self._flush_seconds,
            state=lambda: self.state,
            propose=self.propose,
            on_failure=self.on_failure,
        )
        self.consensus: Consensus = MeteredConsensus(self.engine, self.metrics)
        self._log_incarnation = 0  # a copy, because a stopped engine has no identity
        self.registration = NodeRegistration(
            settings,
            self.engine,
            self.consensus,
            state=lambda: self.state,
            propose=self.propose,
            on_failure=on_failure,
        )

    def on_failure(self, error: BaseException) -> None:
        """Handle an unexpected exception in a background task."""
        if isinstance(error, ContainedError):
            self.metrics.internal_errors.record(error.task)
        self._on_failure(error)

    @property
    def state(self) -> ClusterState:
        """The latest applied state."""
        return self.machine.state

    @property
    def identity(self) -> NodeIdentity:
        """This node's identity, available after `open`."""
        log_identity = self.engine.identity
        return NodeIdentity(
            cluster_id=log_identity.cluster_id,
            name=self.settings.node.name,
            number=log_identity.node_id,
        )

    @property
    def not_ready_reason(self) -> str:
        """The reason why the node does not serve, or ''."""
        return self._not_ready_reason

    @not_ready_reason.setter
    def not_ready_reason(self, reason: str) -> None:
        self._not_ready_reason = reason
        notify(f"STATUS={reason or 'serving'}")

    def log_position(self) -> DataVersion:
        """Return the version for data that is captured now."""
        incarnation = max(self._log_incarnation, self.state.incarnation)
        return DataVersion(incarnation, self.machine.applied_index)

    def report_waiting(self, reason: str) -> None:
        """Report what startup is waiting for."""
        self.not_ready_reason = reason

    def _flush_seconds(self) -> float:
        return self.engine.flush_seconds if isinstance(self.engine, RaftEngine) else 0.0

    def _record_flush(self, seconds: float) -> None:
        if self.log_disk.directory:
            self.metrics.flush_seconds.labels(self.log_disk.device).observe(seconds)

    def _name_of(self, member_id: int) -> str:
        member = self.machine.state.member_by_id(member_id)
        return self.settings.node.name if member is None else member.name

    async def open(self) -> None:
        """Open the audit log and replay the consensus log.

        :raises BlixardError: with a message for the operator.
        """
        self.not_ready_reason = "recovering the state"
        await in_thread(partial(open_audit_log, self.audit))
        await self.consensus.start()
        if isinstance(self.engine, RaftEngine):
            self.log_disk = await in_thread(partial(locate_log, self.data_dir / "raft"))
        self._log_incarnation = self.engine.identity.incarnation
        self._audit_writer.start()

    async def wait_for_state(self) -> None:
        """Bootstrap a cluster if the node is new, or wait for the state if it has just joined."""
        await self.registration.obtain_state(self.report_waiting)

    async def wait_for_membership(self) -> None:
        """Wait until the members table in the cluster state lists at least one node.

        In a new cluster, other hosts can join only after the first node has added itself to the
        table.

        The wait has a timeout, because a node with a full disk cannot add itself but must
        still serve requests.
        """
        with suppress(TimeoutError):
            async with asyncio.timeout(MEMBERSHIP_WAIT_SECONDS):
                async for _ in self.consensus.watch():
                    if self.state.members:
                        return

    async def propose(self, body: c.Body) -> Outcome:
        """Commit a command on behalf of this node."""
        state = self.machine.state
        level = state.level if state.cluster_id else c.FEATURE_LEVEL
        age_ms, seen_age_ms = self.clocks.command_ages(state)
        command = c.Command(
            level=level,
            at_ms=self.clocks.now_ms(),
            proposer=self.settings.node.name,
            body=body,
            principal="local blixardd",
            age_ms=age_ms,
            seen_age_ms=seen_age_ms,
        )
        outcome = await self.consensus.propose(c.encode(command))
        assert isinstance(outcome, Outcome)
        return outcome

    async def close(self) -> None:
        """Stop the engine and flush the audit log, even if one step fails."""
        async with AsyncExitStack() as stack:
            stack.push_async_callback(self._audit_writer.close)
            stack.push_async_callback(self.consensus.stop)
            stack.push_async_callback(self.registration.close)
