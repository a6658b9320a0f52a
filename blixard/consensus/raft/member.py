"""Assembles the components of a running Raft member on top of its open store.

A member also serves its log to agent nodes, which replicate the state without being members.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, Callable, Sequence
from contextlib import suppress

import structlog

from blixard.aiokit.watermark import Watermark
from blixard.consensus.agent.publisher import UpdatePublisher
from blixard.consensus.agent.updates import Update
from blixard.consensus.core.config import Config
from blixard.consensus.core.messages import NO_NODE, Message
from blixard.consensus.core.node import RawNode
from blixard.consensus.ports import StateMachine
from blixard.consensus.raft.applier import Applier
from blixard.consensus.raft.driver import Driver
from blixard.consensus.raft.flush_times import FlushTimes
from blixard.consensus.raft.inbound_snapshots import InboundSnapshots
from blixard.consensus.raft.members import RaftMembership
from blixard.consensus.raft.node_base import NodeBase
from blixard.consensus.raft.options import Options
from blixard.consensus.raft.ports import InboundSnapshot, LogPosition, Network
from blixard.consensus.raft.proposals import Proposals
from blixard.consensus.raft.reads import PendingReads
from blixard.consensus.raft.retention import LogRetention
from blixard.consensus.raft.runtime import Store, Worker
from blixard.consensus.raft.snapshotter import Snapshotter
from blixard.consensus.storage.raft.snapshot_receiver import SnapshotOffer
from blixard.model.errors import BlixardError

FLUSHES_PER_TRANSFER = 3
"""The successor flushes its last entries and its term, and then a voter flushes its vote."""

_log = structlog.get_logger(__name__)


class Member(NodeBase):
    """A running Raft member. See `RaftEngine` for the remaining parameters.

    :param log_worker: the log thread.
    :param snapshot_worker: the snapshot thread.
    :param on_failure: called with a fatal error; must call `halt`.
    """

    def __init__(
        self,
        store: Store,
        machine: StateMachine,
        network: Network,
        *,
        options: Options,
        random: Callable[[int], int],
        log_worker: Worker,
        snapshot_worker: Worker,
        applied: Watermark,
        before_snapshot: Callable[[int], None],
        flush_times: FlushTimes,
        on_failure: Callable[[BaseException], None],
    ) -> None:
        self._store = store
        self._options = options
        self._log_worker = log_worker
        self._proposals = Proposals(options)
        self._reads = PendingReads(random(2**62))
        _, configuration = store.initial_state()
        self._applier = Applier(
            machine, self._proposals, applied, configuration, options.slice_entries
        )
        self._core = RawNode(_core_config(store, options, random), store)
        self._member_retention, self._agent_retention = LogRetention(), LogRetention()
        self.snapshotter = Snapshotter(
            store,
            machine,
            options,
            compaction_limit=self._compaction_limit,
            before_snapshot=before_snapshot,
            log_worker=log_worker,
            snapshot_worker=snapshot_worker,
            wake=self._wake,
            on_failure=on_failure,
        )
        self.driver = Driver(
            self._core,
            store,
            network,
            options=options,
            log_worker=log_worker,
            applier=self._applier,
            proposals=self._proposals,
            reads=self._reads,
            snapshotter=self.snapshotter,
            retention=self._member_retention,
            flush_times=flush_times,
            successor=self._best_successor,
            on_failure=on_failure,
        )
        self.members = RaftMembership(
            self._core,
            self._proposals,
            changes=self.driver.changes,
            wake=self.driver.wake,
            transfer_seconds=lambda: (
                2 * options.election_ticks * options.tick_seconds
                + min(FLUSHES_PER_TRANSFER * flush_times.typical_seconds, options.stall_seconds)
            ),
        )
        self._inbound_snapshots = InboundSnapshots(store, snapshot_worker, on_failure=on_failure)
        self._publisher = UpdatePublisher(
            store,
            network,
            applied=applied,
            changes=self.driver.changes,
            head=self._status_update,
            retention=self._agent_retention,
            on_failure=on_failure,
        )

    # Lifecycle.

    async def recover(self) -> None:
        """Apply the entries known to be committed. A sole voter also commits the rest of its log.

        Raises the same errors as `Consensus.start`.
        """
        await self._applier.recover(self._store.newest_snapshot, self._log_worker)
        snapshot_index = self._applier.position.index
        committed = self._core.basic_status().hard_state.commit
        self.driver.start()
        if await self._applier.applied.wait_for(committed) and self._is_sole_voter:
            self._core.campaign()
            await self.read_index()
        _log.info(
            "consensus_recovered", snapshot=snapshot_index, applied=self._applier.position.index
        )

    async def finish(self) -> None:
        """Transfer leadership and finish pending requests.

        The wait has a time limit, because there may be no quorum. A sole voter is its own quorum
        and waits without a limit.
        """
        if successor := self.members.best_successor():
            with suppress(BlixardError):
                await self.members.transfer_leadership(successor)
        await self.driver.finish(None if self._is_sole_voter else self._options.stall_seconds)

    async def stop(self) -> None:
        """Stop immediately, without finishing pending requests."""
        await self._publisher.close()
        await self.driver.stop()
        await self.snapshotter.drain()

    def halt(self) -> None:
        """Stop writing, sending and responding."""
        self.driver.halt()

    def fail_pending(self, error: BlixardError) -> None:
        """Fail all pending requests and end all membership watches."""
        super().fail_pending(error)
        self.driver.changes.close()

    @property
    def _is_sole_voter(self) -> bool:
        configuration = self._applier.position.conf_state
        own_id = self._store.identity.node_id
        return configuration.voters == (own_id,) and not configuration.voters_outgoing

    # Requests from other nodes.

    async def open_snapshot(
        self, sender: int, message: Message, offer: SnapshotOffer
    ) -> InboundSnapshot:
        """Start receiving a snapshot from another member."""

        async def deliver() -> None:
            self.driver.deliver_snapshot(sender, message)

        return await self._inbound_snapshots.open(offer, deliver)

    def receive(self, sender: int, messages: Sequence[Message]) -> None:
        """Pass another member's messages to the Raft core."""
        self.driver.receive(sender, messages)

    def report_unreachable(self, node: int) -> None:
        """Report that the latest messages to a member may have been lost."""
        self.driver.report_unreachable(node)

    def append_forwarded(self, payloads: Sequence[bytes]) -> LogPosition:
        """Append commands that another node forwarded. Fails on a non-leader."""
        return self.driver.append_forwarded(payloads)

    def stream_updates(self, agent: int, after: int) -> AsyncGenerator[bytes, None]:
        """Yield the committed entries after index ``after``, as frames for an agent node."""
        return self._publisher.stream_updates(agent, after)

    def _wake(self) -> None:
        self.driver.wake()

    def _best_successor(self) -> int:
        return self.members.best_successor()

    def _compaction_limit(self, index: int) -> int:
        # Keep the entries that a node will need after the snapshot that it is being sent. Only the
        # leader does so for members: on any other node, `progress` is empty.
        progress = self._core.status().progress
        self._member_retention.update({node: peer.match for node, peer in progress.items()})
        return min(
            self._member_retention.compaction_limit(index),
            self._agent_retention.compaction_limit(index),
        )

    def _status_update(self) -> Update:
        status = self._core.basic_status()
        # A partitioned or removed learner keeps its last known leader. If that leader has been
        # silent for a long time, report that there is no leader, so that the agents that follow
        # this learner switch to another member.
        has_leader_contact = (
            self._core.ticks_since_leader_contact <= 2 * self._options.election_ticks
        )
        leader = status.soft_state.leader if has_leader_contact else NO_NODE
        return Update(leader, status.hard_state.term, status.hard_state.commit)


def _core_config(store: Store, options: Options, random: Callable[[int], int]) -> Config:
    newest = store.newest_snapshot
    return Config(
        id=store.identity.node_id,
        random=random,
        election_tick=options.election_ticks,
        idle_heartbeat_tick=options.election_ticks // 3,
        applied=newest.meta.index if newest is not None else 0,
        max_size_per_message=options.message_bytes,
        max_committed_size_per_ready=options.apply_bytes,
        max_uncommitted_size=options.queue_bytes,
    )
