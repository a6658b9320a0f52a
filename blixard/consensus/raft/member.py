"""Assembles the components of a running Raft member on top of its open store."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Callable, Sequence
from contextlib import suppress

import structlog

from blixard.aiokit.watermark import Watermark
from blixard.consensus.agent.feeding import Feeding
from blixard.consensus.agent.news import News
from blixard.consensus.core.config import Config
from blixard.consensus.core.messages import NOBODY, Message
from blixard.consensus.core.node import RawNode
from blixard.consensus.ports import StateMachine
from blixard.consensus.raft.applying import Applying
from blixard.consensus.raft.arriving import Arrivals
from blixard.consensus.raft.asked import Asked
from blixard.consensus.raft.driver import Driver
from blixard.consensus.raft.keeping import Keeping
from blixard.consensus.raft.members import Members
from blixard.consensus.raft.options import Options
from blixard.consensus.raft.ports import Inbound, Network, Placed
from blixard.consensus.raft.proposals import Proposals
from blixard.consensus.raft.reads import Reads
from blixard.consensus.raft.surroundings import Store, Worker
from blixard.consensus.raft.taking import Taking
from blixard.consensus.storage.raft.receiving import Offer
from blixard.model.errors import BlixardError

_log = structlog.get_logger(__name__)


class Member(Asked):
    """A running Raft member. See `RaftEngine` for the remaining parameters.

    :param log: the log thread.
    :param beside: the snapshot thread.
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
        log: Worker,
        beside: Worker,
        applied: Watermark,
        before_snapshot: Callable[[int], None],
        on_failure: Callable[[BaseException], None],
    ) -> None:
        self._store = store
        self._options = options
        self._log = log
        self._proposals = Proposals(options)
        self._reads = Reads(random(2**62))
        _, configuration = store.initial_state()
        self._applying = Applying(
            machine, self._proposals, applied, configuration, options.slice_entries
        )
        self._core = RawNode(_config(store, options, random), store)
        self._for_members, self._for_agents = Keeping(), Keeping()
        self.taking = Taking(
            store,
            machine,
            options,
            trim=self._trim,
            before=before_snapshot,
            log=log,
            beside=beside,
            wake=self._wake,
            on_failure=on_failure,
        )
        self.driver = Driver(
            self._core,
            store,
            network,
            options=options,
            log=log,
            applying=self._applying,
            proposals=self._proposals,
            reads=self._reads,
            taking=self.taking,
            keeping=self._for_members,
            on_failure=on_failure,
        )
        self.members = Members(
            self._core,
            self._proposals,
            changes=self.driver.changes,
            wake=self.driver.wake,
            transfer_seconds=2 * options.election_ticks * options.tick_seconds,
        )
        self._arrivals = Arrivals(store, beside, on_failure=on_failure)
        self._feeding = Feeding(
            store,
            network,
            applied=applied,
            changes=self.driver.changes,
            head=self._head,
            keeping=self._for_agents,
            on_failure=on_failure,
        )

    # Lifecycle.

    async def recover(self) -> None:
        """Apply the entries known to be committed. A sole voter also commits the rest of its log.

        Raises the same errors as `Consensus.start`.
        """
        await self._applying.recover(self._store.newest, self._log)
        began_at = self._applying.at.index
        committed = self._core.basic_status().hard_state.commit
        self.driver.start()
        if await self._applying.applied.reach(committed) and self._alone:
            self._core.campaign()
            await self.read_index()
        _log.info("consensus_recovered", snapshot=began_at, applied=self._applying.at.index)

    async def finish(self) -> None:
        """Transfer leadership and finish pending requests.

        Unless this member is the sole voter, the wait is limited because there may be no quorum.
        """
        if heir := self.members.heir():
            with suppress(BlixardError):
                await self.members.transfer(heir)
        await self.driver.finish(None if self._alone else self._options.stall_seconds)

    async def stop(self) -> None:
        """Stop immediately, without finishing pending requests."""
        await self._feeding.close()
        await self.driver.stop()
        await self.taking.drain()

    def halt(self) -> None:
        """Stop writing, sending and responding."""
        self.driver.halt()

    def refuse(self, error: BlixardError) -> None:
        """Fail all pending requests and end all membership watches."""
        super().refuse(error)
        self.driver.changes.close()

    @property
    def _alone(self) -> bool:
        configuration = self._applying.at.conf_state
        own = self._store.identity.node_id
        return configuration.voters == (own,) and not configuration.voters_outgoing

    # Requests from other nodes.

    async def open_snapshot(self, sender: int, message: Message, offer: Offer) -> Inbound:
        """See `Inbox.open_snapshot`."""

        async def deliver() -> None:
            self.driver.deliver(sender, message)

        return await self._arrivals.open(offer, deliver)

    def receive(self, sender: int, messages: Sequence[Message]) -> None:
        """See `Inbox.receive`."""
        self.driver.receive(sender, messages)

    def unreachable(self, node: int) -> None:
        """See `Inbox.unreachable`."""
        self.driver.unreachable(node)

    def place(self, payloads: Sequence[bytes]) -> Placed:
        """See `Inbox.place`."""
        return self.driver.place(payloads)

    def feed(self, agent: int, after: int) -> AsyncGenerator[bytes, None]:
        """See `Inbox.feed`."""
        return self._feeding.feed(agent, after)

    def _wake(self) -> None:
        self.driver.wake()

    def _trim(self, index: int) -> int:
        progress = self._core.status().progress  # empty unless leader; only it sends snapshots
        self._for_members.known({node: peer.match for node, peer in progress.items()})
        return min(self._for_members.trim(index), self._for_agents.trim(index))

    def _head(self) -> News:
        status = self._core.basic_status()
        # A partitioned or removed learner keeps its last known leader. Report no leader after a
        # long silence, so that the learner's agents switch to another member.
        heard = self._core.silent_ticks <= 2 * self._options.election_ticks
        leader = status.soft_state.leader if heard else NOBODY
        return News(leader, status.hard_state.term, status.hard_state.commit)


def _config(store: Store, options: Options, random: Callable[[int], int]) -> Config:
    newest = store.newest
    return Config(
        id=store.identity.node_id,
        random=random,
        election_tick=options.election_ticks,
        applied=newest.meta.index if newest is not None else 0,
        max_size_per_message=options.message_bytes,
        max_committed_size_per_ready=options.apply_bytes,
        max_uncommitted_size=options.queue_bytes,
    )
