"""Runs a node that replicates the state without being a Raft member.

An agent uses the same files as a member: a snapshot and the entries after it. Entries are not
synced, because a quorum of voters already stores them. The files let an agent start while the
cluster is unreachable. They also let a node change between member and agent while keeping its term,
its vote and the entries it has acknowledged.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Callable, Coroutine, Sequence
from contextlib import suppress
from typing import Any

import structlog

from blixard.aiokit.tasks import spawn
from blixard.aiokit.watermark import Watermark
from blixard.consensus.agent.copying import Copy
from blixard.consensus.agent.following import Following, order
from blixard.consensus.agent.news import News
from blixard.consensus.agent.outside import Outside
from blixard.consensus.core.errors import ProposalDropped
from blixard.consensus.core.messages import NOBODY, Message, ReadState
from blixard.consensus.ports import StateMachine
from blixard.consensus.raft.applying import Applying
from blixard.consensus.raft.arriving import Arrivals
from blixard.consensus.raft.asked import Asked
from blixard.consensus.raft.forwarding import Forwarding
from blixard.consensus.raft.membership import Standing
from blixard.consensus.raft.options import Options
from blixard.consensus.raft.ports import Inbound, Network, Placed
from blixard.consensus.raft.proposals import Proposals
from blixard.consensus.raft.reads import Reads
from blixard.consensus.raft.surroundings import Store, Worker
from blixard.consensus.raft.taking import Taking
from blixard.consensus.storage.raft.receiving import Offer
from blixard.model.errors import BlixardError, Code

_log = structlog.get_logger(__name__)


class Agent(Asked):
    """The agent's counterpart of `blixard.consensus.raft.member.Member`."""

    def __init__(
        self,
        store: Store,
        machine: StateMachine,
        network: Network,
        *,
        options: Options,
        random: Callable[[int], int],
        log: Worker,
        beside: Worker,
        applied: Watermark,
        before_snapshot: Callable[[int], None],
        on_failure: Callable[[BaseException], None],
    ) -> None:
        self._store, self._network = store, network
        self._options = options
        self._random = random
        self._on_failure = on_failure
        self._proposals = Proposals(options)
        self._reads = Reads(random(2**62))
        _, configuration = store.initial_state()
        self._applying = Applying(
            machine, self._proposals, applied, configuration, options.slice_entries
        )
        self.taking = Taking(
            store,
            machine,
            options,
            before=before_snapshot,
            log=log,
            beside=beside,
            wake=self._wake,
            on_failure=on_failure,
        )
        self._copy = Copy(store, self._applying, log=log, count=self.taking.count)
        self._arrivals = Arrivals(store, beside, on_failure=on_failure)
        self._forwarding = Forwarding(
            network, self._proposals, wake=self._wake, on_failure=on_failure
        )
        self._following = Following(
            network,
            after=lambda: self._applying.at.index,
            choose=self._choose,
            take=self._take,
            moved=self._moved,
        )
        self._changes = Watermark()
        self.members = Outside(self.standing, self._changes)
        self._head = News()
        self._seen = (NOBODY, 0, configuration)
        self._now = asyncio.get_running_loop().time
        self._led = self._now()
        self._woken = self._halted = False
        self._quiet = asyncio.Event()
        self._timer: asyncio.TimerHandle | None = None
        self._tasks: set[asyncio.Task[None]] = set()

    # Lifecycle.

    async def recover(self) -> None:
        """Restore the last local state and start following. The cluster need not be reachable."""
        await self._copy.recover(self._options.apply_bytes)
        self._spawn(self._following.run(), "agent")
        self._tick()
        _log.info("consensus_recovered", applied=self._applying.at.index, agent=True)

    async def finish(self) -> None:
        """Wait up to `Options.stall_seconds` for pending requests to finish."""
        self._quiet.clear()
        self._wake()
        with suppress(TimeoutError):
            async with asyncio.timeout(self._options.stall_seconds):
                await self._quiet.wait()

    async def stop(self) -> None:
        """Stop immediately, without finishing pending requests."""
        self.halt()
        if self._tasks:
            await asyncio.wait(set(self._tasks))
        await self._forwarding.close()
        await self.taking.drain()

    def halt(self) -> None:
        """Stop writing, sending and responding."""
        self._halted = True
        if self._timer is not None:
            self._timer.cancel()
        for task in self._tasks:
            task.cancel()

    def refuse(self, error: BlixardError) -> None:
        """Fail all pending requests and end all membership watches."""
        super().refuse(error)
        self._changes.close()

    # Status.

    @property
    def trouble(self) -> str:
        """The reason why this node currently receives no updates; '' if it does."""
        return self._following.trouble

    def standing(self) -> Standing:
        """Return the Raft status as last reported by the followed member."""
        at = self._applying.at
        return Standing(
            node=self._store.identity.node_id,
            leader=self._head.leader if self._following.member else NOBODY,
            term=self._head.term,
            commit=max(self._head.commit, at.index),
            applied=at.index,
            configuration=at.conf_state,
        )

    # Input from members.

    def receive(self, sender: int, messages: Sequence[Message]) -> None:
        """Ignore Raft messages. A leader sends them until it has removed this node as a member."""

    def unreachable(self, node: int) -> None:
        """Do nothing, because an agent sends no Raft messages."""

    async def open_snapshot(self, sender: int, message: Message, offer: Offer) -> Inbound:
        """See `Inbox.open_snapshot`."""
        return await self._arrivals.open(offer, lambda: self._install(message))

    def place(self, payloads: Sequence[bytes]) -> Placed:
        """See `Inbox.place`."""
        raise BlixardError(
            Code.UNAVAILABLE, "this node is an agent and cannot be the leader", retry_after=1
        )

    def feed(self, agent: int, after: int) -> AsyncGenerator[bytes, None]:
        """See `Inbox.feed`."""
        raise BlixardError(
            Code.UNAVAILABLE,
            "this node is an agent and cannot serve other agents: follow a Raft member",
        )

    # Processing.

    def _choose(self, left: int) -> list[int]:
        return order(self._applying.at.conf_state, self._head.leader, left, self._random)

    async def _take(self, news: News) -> None:
        self._head = news if not news.entries else News(news.leader, news.term, news.commit)
        await self._copy.take(news.entries)
        self._moved_on()

    async def _install(self, message: Message) -> None:
        await self._copy.install(message)
        self._moved_on()

    def _moved_on(self) -> None:
        """Handle a newer state or a leader change."""
        self._reads.applied(self._applying.at.index)
        current = (self._head.leader, self._head.term, self._applying.at.conf_state)
        if current != self._seen:
            self._seen = current
            self._forwarding.resume()
            self._changes.advance(self._changes.value + 1)
        self._wake()

    def _moved(self) -> None:
        """Handle a switch to another member, or the loss of the followed member."""
        self._reads.repeat()
        self._changes.advance(self._changes.value + 1)
        self._wake()

    def _wake(self) -> None:
        """Schedule processing for the next loop iteration, so that requests are batched."""
        if not self._woken:
            self._woken = True
            asyncio.get_running_loop().call_soon(self._look)

    def _look(self) -> None:
        self._woken = False
        if self._halted:
            return
        leader = self.standing().leader
        if leader != NOBODY:
            self._reads.begin(self._ask)
            self._forwarding.forward(leader)
        if self.taking.due and self._applying.at.index:
            self.taking.begin(self._applying.at)
        if not (self._proposals.pending or self._reads.pending):
            self._quiet.set()

    def _tick(self) -> None:
        if self._halted:
            return
        loop, options = asyncio.get_running_loop(), self._options
        self._timer = loop.call_later(options.tick_seconds, self._tick)
        now = self._now()
        if self.standing().leader != NOBODY:
            self._led = now
        elif now - self._led > options.patience_seconds:
            self._proposals.expire(now - options.patience_seconds)
            self._reads.expire_agreed(now - options.patience_seconds)
        self._reads.expire(now - options.patience_seconds)
        self._forwarding.resume()
        self._wake()

    # Reads.

    def _ask(self, context: bytes) -> None:
        """Request a read index from the leader through the followed member."""
        if self._following.member == NOBODY:
            raise ProposalDropped("this agent is not connected to a member")
        self._spawn(self._read(self._following.member, context), "agent-read")

    async def _read(self, member: int, context: bytes) -> None:
        try:
            index = await self._network.read_index(member)
        except BlixardError as error:
            _log.debug("read_not_answered", member=member, reason=error.message)
            if member == self._following.member:
                self._reads.repeat()  # retried on the next tick
            return
        self._reads.agreed((ReadState(index, context),))
        self._reads.applied(self._applying.at.index)

    def _spawn(self, work: Coroutine[Any, Any, None], name: str) -> None:
        task = spawn(work, name=name, on_failure=self._on_failure)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
