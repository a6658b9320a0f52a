"""Runs an agent node, which replicates the state without being a Raft member.

An agent uses the same files as a member: a snapshot and the entries after that snapshot. The agent
does not fsync the entries, because a quorum of voters already stores them. With these files, an
agent can start while the cluster is unreachable. The common files also let a node switch between
member and agent without losing its term, its vote or its acknowledged entries.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Callable, Coroutine, Sequence
from typing import Any

import structlog

from blixard.aiokit.tasks import spawn
from blixard.aiokit.wakeup import wait_for_event
from blixard.aiokit.watermark import Watermark
from blixard.consensus.agent.follower import MemberFollower, candidate_order
from blixard.consensus.agent.local_state import LocalState
from blixard.consensus.agent.membership import AgentMembership
from blixard.consensus.agent.updates import Update
from blixard.consensus.core.errors import ProposalDropped
from blixard.consensus.core.messages import NO_NODE, Message, ReadState
from blixard.consensus.ports import StateMachine
from blixard.consensus.raft.applier import Applier
from blixard.consensus.raft.forwarder import ProposalForwarder
from blixard.consensus.raft.inbound_snapshots import InboundSnapshots
from blixard.consensus.raft.membership import RaftStatus
from blixard.consensus.raft.node_base import NodeBase
from blixard.consensus.raft.options import Options
from blixard.consensus.raft.ports import InboundSnapshot, LogPosition, Network
from blixard.consensus.raft.proposals import Proposals
from blixard.consensus.raft.reads import PendingReads
from blixard.consensus.raft.runtime import Store, Worker
from blixard.consensus.raft.snapshotter import Snapshotter
from blixard.consensus.storage.raft.snapshot_receiver import SnapshotOffer
from blixard.model.errors import BlixardError, Code

_log = structlog.get_logger(__name__)


class Agent(NodeBase):
    """A running agent node, which follows one Raft member and forwards proposals to the leader.

    The engine uses this class in place of `blixard.consensus.raft.member.Member`.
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
        on_failure: Callable[[BaseException], None],
    ) -> None:
        self._store, self._network = store, network
        self._options = options
        self._random = random
        self._on_failure = on_failure
        self._proposals = Proposals(options)
        self._reads = PendingReads(random(2**62))
        _, configuration = store.initial_state()
        self._applier = Applier(
            machine, self._proposals, applied, configuration, options.slice_entries
        )
        self.snapshotter = Snapshotter(
            store,
            machine,
            options,
            before_snapshot=before_snapshot,
            log_worker=log_worker,
            snapshot_worker=snapshot_worker,
            wake=self._wake,
            on_failure=on_failure,
        )
        self._local_state = LocalState(
            store, self._applier, log_worker=log_worker, on_applied=self.snapshotter.count_applied
        )
        self._inbound_snapshots = InboundSnapshots(store, snapshot_worker, on_failure=on_failure)
        self._forwarder = ProposalForwarder(
            network, self._proposals, wake=self._wake, on_failure=on_failure
        )
        self._follower = MemberFollower(
            network,
            applied_index=lambda: self._applier.position.index,
            candidates=self._candidates,
            on_update=self._handle_update,
            on_member_change=self._on_member_change,
        )
        self._changes = Watermark()
        self.members = AgentMembership(self.status, self._changes)
        self._last_update = Update()
        self._last_status = (NO_NODE, 0, configuration)
        self._now = asyncio.get_running_loop().time
        self._leader_seen_at = self._now()
        self._wake_scheduled = self._halted = False
        self._drained = asyncio.Event()
        self._timer: asyncio.TimerHandle | None = None
        self._tasks: set[asyncio.Task[None]] = set()

    # Lifecycle.

    async def recover(self) -> None:
        """Restore the last local state and start following. The cluster need not be reachable."""
        await self._local_state.recover(self._options.apply_bytes)
        self._spawn(self._follower.run(), "agent")
        self._tick()
        _log.info("consensus_recovered", applied=self._applier.position.index, agent=True)

    async def finish(self) -> None:
        """Wait up to `Options.stall_seconds` for pending requests to finish."""
        self._drained.clear()
        self._wake()
        await wait_for_event(self._drained, self._options.stall_seconds)

    async def stop(self) -> None:
        """Stop immediately, without finishing pending requests."""
        self.halt()
        if self._tasks:
            await asyncio.wait(set(self._tasks))
        await self._forwarder.close()
        await self.snapshotter.drain()

    def halt(self) -> None:
        """Stop writing, sending and responding."""
        self._halted = True
        if self._timer is not None:
            self._timer.cancel()
        for task in self._tasks:
            task.cancel()

    def fail_pending(self, error: BlixardError) -> None:
        """Fail all pending requests and end all membership watches."""
        super().fail_pending(error)
        self._changes.close()

    # Status.

    @property
    def follow_error(self) -> str:
        """The reason why this node receives no updates, or '' while updates are arriving."""
        return self._follower.follow_error

    def status(self) -> RaftStatus:
        """Return the Raft status as last reported by the followed member."""
        position = self._applier.position
        return RaftStatus(
            node=self._store.identity.node_id,
            leader=self._last_update.leader if self._follower.member else NO_NODE,
            term=self._last_update.term,
            commit=max(self._last_update.commit, position.index),
            applied=position.index,
            configuration=position.conf_state,
        )

    # Input from members.

    def receive(self, sender: int, messages: Sequence[Message]) -> None:
        """Ignore Raft messages.

        If this node used to be a member, the leader keeps sending it messages until the node is
        removed from the Raft configuration.
        """

    def report_unreachable(self, node: int) -> None:
        """Do nothing, because an agent sends no Raft messages."""

    async def open_snapshot(
        self, sender: int, message: Message, offer: SnapshotOffer
    ) -> InboundSnapshot:
        """Start receiving a snapshot from a Raft member."""
        return await self._inbound_snapshots.open(offer, lambda: self._install(message))

    def append_forwarded(self, payloads: Sequence[bytes]) -> LogPosition:
        """Raise UNAVAILABLE, because an agent is never the leader."""
        raise BlixardError(
            Code.UNAVAILABLE, "this node is an agent and cannot be the leader", retry_after=1
        )

    def stream_updates(self, agent: int, after: int) -> AsyncGenerator[bytes, None]:
        """Raise UNAVAILABLE, because only Raft members serve agents."""
        raise BlixardError(
            Code.UNAVAILABLE,
            "this node is an agent and cannot serve other agents: follow a Raft member",
        )

    # Processing.

    def _candidates(self, previous: int) -> list[int]:
        return candidate_order(
            self._applier.position.conf_state, self._last_update.leader, previous, self._random
        )

    async def _handle_update(self, update: Update) -> None:
        self._last_update = (
            update if not update.entries else Update(update.leader, update.term, update.commit)
        )
        await self._local_state.append(update.entries)
        self._on_progress()

    async def _install(self, message: Message) -> None:
        await self._local_state.install(message)
        self._on_progress()

    def _on_progress(self) -> None:
        """Complete waiting reads and notify watchers after an update or a snapshot arrived."""
        self._reads.mark_applied(self._applier.position.index)
        current = (
            self._last_update.leader,
            self._last_update.term,
            self._applier.position.conf_state,
        )
        if current != self._last_status:
            self._last_status = current
            self._forwarder.resume()
            self._changes.advance(self._changes.value + 1)
        self._wake()

    def _on_member_change(self) -> None:
        """Handle a switch to another member, or the loss of the followed member."""
        self._reads.retry_round()
        self._changes.advance(self._changes.value + 1)
        self._wake()

    def _wake(self) -> None:
        """Schedule processing for the next loop iteration, so that requests are batched."""
        if not self._wake_scheduled:
            self._wake_scheduled = True
            asyncio.get_running_loop().call_soon(self._process_requests)

    def _process_requests(self) -> None:
        self._wake_scheduled = False
        if self._halted:
            return
        leader = self.status().leader
        if leader != NO_NODE:
            self._reads.start_round(self._request_read_index)
            self._forwarder.forward(leader)
        if self.snapshotter.is_due and self._applier.position.index:
            self.snapshotter.start(self._applier.position)
        if not (self._proposals.has_pending or self._reads.has_pending):
            self._drained.set()

    def _tick(self) -> None:
        if self._halted:
            return
        loop, options = asyncio.get_running_loop(), self._options
        self._timer = loop.call_later(options.tick_seconds, self._tick)
        now = self._now()
        if self.status().leader != NO_NODE:
            self._leader_seen_at = now
        elif now - self._leader_seen_at > options.leader_wait_seconds:
            self._proposals.expire(now - options.leader_wait_seconds)
            self._reads.expire_confirmed(now - options.leader_wait_seconds)
        self._reads.expire(now - options.leader_wait_seconds)
        self._forwarder.resume()
        self._wake()

    # Reads.

    def _request_read_index(self, context: bytes) -> None:
        """Request a read index from the leader through the followed member."""
        if self._follower.member == NO_NODE:
            raise ProposalDropped("this agent is not connected to a member")
        self._spawn(self._fetch_read_index(self._follower.member, context), "agent-read")

    async def _fetch_read_index(self, member: int, context: bytes) -> None:
        try:
            index = await self._network.read_index(member)
        except BlixardError as error:
            _log.debug("read_not_answered", member=member, reason=error.message)
            if member == self._follower.member:
                self._reads.retry_round()  # retried on the next tick
            return
        self._reads.confirm((ReadState(index, context),))
        self._reads.mark_applied(self._applier.position.index)

    def _spawn(self, work: Coroutine[Any, Any, None], name: str) -> None:
        task = spawn(work, name=name, on_failure=self._on_failure)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
