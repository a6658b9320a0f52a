"""Implements `Consensus` with embedded Raft, running the node as a Raft member or as an agent."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Mapping, Sequence
from functools import partial

import structlog

from blixard.aiokit.pacing import running_clock
from blixard.aiokit.watermark import WatchedValues, Watermark
from blixard.consensus.agent.agent import Agent
from blixard.consensus.core.errors import LogLost
from blixard.consensus.core.messages import ConfChange, ConfState, Message
from blixard.consensus.fatal import OnFatal, exit_process
from blixard.consensus.phase import Phase, not_serving_error
from blixard.consensus.ports import StateMachine
from blixard.consensus.raft.applier import ApplyError
from blixard.consensus.raft.flush_times import FlushTimes
from blixard.consensus.raft.member import Member
from blixard.consensus.raft.membership import MemberProgress, RaftStatus
from blixard.consensus.raft.options import Options
from blixard.consensus.raft.ports import InboundSnapshot, LogPosition, Network
from blixard.consensus.raft.runtime import Store, Worker, WorkerThread
from blixard.consensus.storage.files import StorageError
from blixard.consensus.storage.raft.identity import Identity
from blixard.consensus.storage.raft.snapshot_receiver import SnapshotOffer
from blixard.model.errors import BlixardError, Code

_DEFAULTS = Options()

_log = structlog.get_logger(__name__)


class RaftEngine:
    """Implements `Consensus`, `Inbox` and `Membership` for one node.

    Must be used from a single event loop and can be started only once. The identity stored on disk
    determines whether the node is a Raft member or an agent node, which copies the log from a
    member and never votes.
    """

    def __init__(
        self,
        machine: StateMachine,
        network: Network,
        *,
        open_store: Callable[[], Store],
        random: Callable[[int], int],
        name_of: Callable[[int], str] = str,
        options: Options = _DEFAULTS,
        on_fatal: OnFatal = exit_process,
        on_log_lost: Callable[[str], None] = lambda reason: None,
        before_snapshot: Callable[[int], None] = lambda index: None,
        on_flush: Callable[[float], None] = lambda seconds: None,
        worker: Callable[[str], Worker] = WorkerThread,
    ) -> None:
        """Create an engine that is not yet started.

        :param machine: an empty state machine, which `start` fills.
        :param open_store: opens this node's directory, creating it if necessary. Blocking.
        :param random: given n, returns a random number from 0 to n - 1.
        :param name_of: returns the name of a member, given its ID.
        :param on_fatal: terminates the process. If it returns, as in a test, the engine halts and
            writes, sends and acknowledges nothing more.
        :param on_log_lost: called with the message of `LogLost`, before `on_fatal`. Must keep the
            node from starting with this log again.
        :param before_snapshot: called with a snapshot's index before the log is compacted up to
            that index. Must fsync any data derived from the entries, which cannot be replayed
            afterwards. Runs in a thread and may block. If it raises OSError, the log is not
            compacted.
        :param on_flush: called with the duration of each flush of the log.
        :param worker: creates a worker thread with the given name.
        """
        self._machine = machine
        self._network = network
        self._open_store = open_store
        self._random = random
        self._name_of = name_of
        self._options = options
        self._on_fatal = on_fatal
        self._on_log_lost = on_log_lost
        self._before_snapshot = before_snapshot
        self._on_flush = on_flush
        self._flush_times: FlushTimes | None = None
        self._worker = worker
        self._phase = Phase.NEW
        self._applied = Watermark()
        self._failure = ""
        self._workers: list[Worker] = []
        self._store: Store | None = None
        self._member: Member | Agent | None = None

    # Lifecycle.

    async def start(self) -> None:
        """Recover the state and start serving. `Consensus.start` lists the errors.

        In a cluster of several members, the node starts serving from its local state. A
        linearizable read waits until the node has caught up.
        """
        if self._phase is not Phase.NEW:
            raise self._not_serving_error(Code.FAILED_PRECONDITION)
        self._phase = Phase.STARTING
        self._workers = [self._worker("consensus-log"), self._worker("consensus-state")]
        opening = self._workers[0].run(self._open_store)
        try:
            self._store = await asyncio.shield(opening)
            self._flush_times = FlushTimes(running_clock(), self._on_flush)
            member_class = partial(Member, flush_times=self._flush_times)
            node_class = Agent if self._store.identity.agent else member_class
            self._member = node_class(
                self._store,
                self._machine,
                self._network,
                options=self._options,
                random=self._random,
                log_worker=self._workers[0],
                snapshot_worker=self._workers[1],
                applied=self._applied,
                before_snapshot=self._before_snapshot,
                on_failure=self._halt,
            )
            await self._member.recover()
            if self._failure:
                raise BlixardError(Code.INTERNAL, self._failure)
        except BaseException:
            if not opening.done():  # cancelled while the thread is still opening the store
                await asyncio.wait([opening])
            if not opening.cancelled() and opening.exception() is None:
                self._store = opening.result()
            await self._shut_down(starting=True)
            raise
        self._phase = Phase.SERVING

    async def stop(self) -> None:
        """Finish the accepted proposals and release the data directory.

        A leader transfers leadership first. May be called again, including after a cancelled call.
        """
        if self._phase is Phase.SERVING:
            self._phase = Phase.STOPPING
        if self._phase is Phase.STOPPING and self._member is not None:
            await self._member.finish()
        await self._shut_down()

    async def _shut_down(self, *, starting: bool = False) -> None:
        if self._member is not None:
            await self._member.stop()
            self._member.fail_pending(self._not_serving_error())
        self._applied.close()
        if self._store is not None:
            store, self._store = self._store, None
            await asyncio.shield(self._workers[0].run(store.close))
        workers, self._workers = self._workers, []
        for worker in workers:
            worker.close()
        if self._phase is not Phase.HALTED or starting:
            self._phase = Phase.STOPPED

    def _halt(self, cause: BaseException) -> None:
        """Terminate the process, or leave the engine halted if `on_fatal` returns."""
        if self._phase in (Phase.HALTED, Phase.STOPPED):
            return
        starting = self._phase is Phase.STARTING
        self._phase, self._failure = Phase.HALTED, _describe_failure(cause)
        if self._member is not None:
            self._member.halt()
        if isinstance(cause, LogLost):
            self._on_log_lost(cause.message)
        if not starting:  # during startup, `start` raises the failure instead
            try:
                _log.critical("consensus_halted", exc_info=cause)
            finally:
                self._on_fatal(f"consensus: {self._failure}")
        if self._member is not None:
            self._member.fail_pending(self._not_serving_error())
        self._applied.close()

    def _require_serving(self) -> Member | Agent:
        if self._member is None or self._phase is not Phase.SERVING:
            raise self._not_serving_error()
        return self._member

    def _not_serving_error(self, code: Code = Code.UNAVAILABLE) -> BlixardError:
        return not_serving_error(self._phase, self._failure, code)

    # `Consensus`.

    async def propose(self, payload: bytes) -> object:
        """Commit a command and return its result. `Consensus.propose` lists the errors."""
        return await self.submit(payload)

    def submit(self, payload: bytes) -> asyncio.Future[object]:
        """Propose a command and return a future for its result.

        To await many commands together, this method is cheaper than a task per `propose` call.
        """
        return self._require_serving().submit(payload)

    async def read_index(self) -> int:
        """Wait until all acknowledged writes are applied, and return the read index."""
        return await self._require_serving().read_index()

    @property
    def applied_index(self) -> int:
        """Index of the last applied entry; 0 before the first."""
        return self._applied.value

    async def wait_applied(self, index: int) -> None:
        """Wait until ``index`` is applied. Raises UNAVAILABLE if the engine stops first."""
        if not await self._applied.wait_for(index):
            raise self._not_serving_error()

    def watch(self, watched: WatchedValues | None = None) -> AsyncIterator[int]:
        """Yield the applied index now and after each increase."""
        return self._applied.watch(watched)

    async def snapshot(self) -> None:
        """Write a snapshot of the applied state and compact the log."""
        await self._require_serving().snapshot()

    def members(self) -> tuple[str, ...]:
        """Return the sorted names of the members."""
        configuration = self.status().configuration
        return tuple(sorted(map(self._name_of, (*configuration.voters, *configuration.learners))))

    @property
    def identity(self) -> Identity:
        """The cluster ID and node ID of this node. Available once the engine has started."""
        return self._require_serving().identity

    @property
    def follow_error(self) -> str:
        """The reason why this agent node receives no updates.

        Empty while updates are arriving, and always empty on a Raft member.
        """
        return self._member.follow_error if isinstance(self._member, Agent) else ""

    @property
    def flush_seconds(self) -> float:
        """The current duration of a flush of the log. 0 on an agent node, which does not flush."""
        return self._flush_times.typical_seconds if self._flush_times else 0.0

    # `Membership`.

    def status(self) -> RaftStatus:
        """Return the current status."""
        return self._require_serving().members.status()

    def watch_status(self) -> AsyncIterator[RaftStatus]:
        """Yield the status now and on each change of leader, term or configuration."""
        return self._require_serving().members.watch_status()

    def member_progress(self) -> Mapping[int, MemberProgress]:
        """Return each member's replication progress; empty unless this node is the leader."""
        return self._require_serving().members.member_progress()

    async def change_configuration(self, change: ConfChange) -> ConfState:
        """Change the configuration and return it once applied. Fails on a non-leader."""
        return await self._require_serving().members.change_configuration(change)

    async def transfer_leadership(self, to: int) -> None:
        """Transfer leadership to the voter ``to``. Fails on a non-leader."""
        await self._require_serving().members.transfer_leadership(to)

    # `Inbox`.

    def receive(self, sender: int, messages: Sequence[Message]) -> None:
        """Handle a member's messages. They are dropped before `start` and after `stop`."""
        if self._member is not None:
            self._member.receive(sender, messages)

    def report_unreachable(self, node: int) -> None:
        """Report that the latest messages to a member may have been lost."""
        if self._member is not None:
            self._member.report_unreachable(node)

    async def open_snapshot(
        self, sender: int, message: Message, offer: SnapshotOffer
    ) -> InboundSnapshot:
        """Start receiving a snapshot from another member."""
        return await self._require_serving().open_snapshot(sender, message, offer)

    async def append_forwarded(self, payloads: Sequence[bytes]) -> LogPosition:
        """Append commands that another node forwarded. Fails on a non-leader."""
        return self._require_serving().append_forwarded(payloads)

    def stream_updates(self, agent: int, after: int) -> AsyncGenerator[bytes, None]:
        """Yield the committed entries after index ``after``, as frames for an agent node."""
        return self._require_serving().stream_updates(agent, after)


def _describe_failure(cause: BaseException) -> str:
    if isinstance(cause, ApplyError):
        return (
            f"{cause}, because of a bug or because a newer version wrote the entry: "
            f"{cause.__cause__!r}"
        )
    return str(cause) if isinstance(cause, BlixardError | StorageError) else repr(cause)
