"""Implements `Consensus` on top of an externally operated etcd."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Mapping, Sequence
from functools import partial
from pathlib import Path

import structlog

from blixard.aiokit.blocking import in_thread
from blixard.aiokit.watermark import WatchedValues, Watermark
from blixard.consensus.core.messages import ConfChange, ConfState, Message
from blixard.consensus.etcd.bootstrap import find_or_create_log
from blixard.consensus.etcd.client import EtcdClient
from blixard.consensus.etcd.client_config import ClientConfig
from blixard.consensus.etcd.directory import lock_directory
from blixard.consensus.etcd.layout import Layout
from blixard.consensus.etcd.member import Member
from blixard.consensus.etcd.membership import unsupported_error
from blixard.consensus.etcd.options import Options
from blixard.consensus.fatal import OnFatal, exit_process
from blixard.consensus.phase import Phase, not_serving_error
from blixard.consensus.ports import StateMachine
from blixard.consensus.raft.membership import MemberProgress, RaftStatus
from blixard.consensus.raft.ports import InboundSnapshot, LogPosition
from blixard.consensus.storage.lock import DirectoryLock
from blixard.consensus.storage.raft.identity import Identity
from blixard.consensus.storage.raft.snapshot_receiver import SnapshotOffer
from blixard.model.errors import BlixardError, Code

_DEFAULTS = Options()

_log = structlog.get_logger(__name__)


def _sole_voter_configuration(number: int) -> ConfState:
    return ConfState(voters=(number,))


class EtcdEngine:
    """Implements `Consensus`, `Inbox` and `Membership` for a node whose log is in etcd.

    Must be used from a single event loop and can be started only once.
    """

    def __init__(
        self,
        directory: Path,
        machine: StateMachine,
        *,
        member: str,
        client_config: ClientConfig,
        prefix: str,
        bootstrap_identity: Callable[[], Identity],
        configuration: Callable[[int], ConfState] = _sole_voter_configuration,
        name_of: Callable[[int], str] = str,
        options: Options = _DEFAULTS,
        on_fatal: OnFatal = exit_process,
        before_snapshot: Callable[[int], None] = lambda index: None,
    ) -> None:
        """Create an engine that is not yet started.

        :param directory: the node's data directory, created if missing and locked while in use.
        :param machine: an empty state machine, which `start` fills.
        :param member: the unique name of this node.
        :param prefix: the key prefix of the log in etcd. Nodes with the same prefix form a cluster.
        :param bootstrap_identity: generates this node's identity when it starts a new log.
            Blocking. Raises a BlixardError if the node must not start a new log.
        :param configuration: given this node's ID, returns the cluster's members according to the
            applied state. Only the voters among those members can become the leader, the one node
            that writes to the log in etcd.
        :param name_of: returns the name of a member, given its ID.
        :param on_fatal: terminates the process. If it returns, as in a test, the engine halts and
            applies and acknowledges nothing more.
        :param before_snapshot: called with a snapshot's index before this node compacts the log up
            to that index. Must fsync any data derived from the entries, which cannot be replayed
            afterwards. Runs in a thread and may block. If it raises OSError, the log is not
            compacted.
        """
        self._directory = directory
        self._bootstrap_identity = bootstrap_identity
        self._name_of = name_of
        self._options = options
        self._on_fatal = on_fatal
        self._phase = Phase.NEW
        self._failure = ""
        self._lock: DirectoryLock | None = None
        self._member: Member | None = None
        self._applied = Watermark()
        self._layout = Layout(prefix)
        self._client = EtcdClient(client_config, outage_seconds=options.outage_seconds)
        self._make_member = partial(
            Member,
            self._client,
            self._layout,
            machine,
            name=member,
            configuration=configuration,
            applied=self._applied,
            options=options,
            before_snapshot=before_snapshot,
            on_failure=self._halt,
        )

    async def start(self) -> None:
        """Recover the state and start serving. `Consensus.start` lists the errors.

        Also raises UNAVAILABLE if etcd does not respond, and FAILED_PRECONDITION if etcd rejects
        this node or holds the log of another cluster.
        """
        if self._phase is not Phase.NEW:
            raise self._not_serving_error(Code.FAILED_PRECONDITION)
        self._phase = Phase.STARTING
        self._client.retry_timeout = self._options.start_seconds
        try:
            locked = await in_thread(partial(lock_directory, self._directory), undo=_release_lock)
            self._lock, stored_identity = locked
            identity = await find_or_create_log(
                self._client,
                self._layout,
                self._directory,
                stored_identity,
                self._bootstrap_identity,
            )
            self._member = self._make_member(identity=identity)
            await self._member.recover()
        except BaseException:
            await self._shut_down()
            raise
        self._client.retry_timeout = None
        self._phase = Phase.SERVING
        _log.info("consensus_recovered", applied_index=self._applied.value)
        self._member.start()

    async def stop(self) -> None:
        """Finish the accepted proposals and stop. May be repeated, even after a cancelled call."""
        if self._phase is Phase.SERVING:
            self._phase = Phase.STOPPING
        if self._phase is Phase.STOPPING and self._member is not None:
            await self._member.finish()
        await self._shut_down()

    async def _shut_down(self) -> None:
        if self._member is not None:
            await self._member.stop()
            self._member.fail_pending(self._not_serving_error)
        self._applied.close()
        await self._client.close()
        if self._lock is not None:
            self._lock.release()
            self._lock = None
        if self._phase is not Phase.HALTED:
            self._phase = Phase.STOPPED

    def _halt(self, cause: BaseException) -> None:
        """Terminate the process, or leave the engine halted if `on_fatal` returns."""
        if self._phase in (Phase.HALTED, Phase.STOPPED):
            return
        while isinstance(cause, BaseExceptionGroup):
            cause = cause.exceptions[0]
        self._phase = Phase.HALTED
        self._failure = str(cause) if isinstance(cause, BlixardError) else repr(cause)
        try:
            _log.critical("consensus_halted", exc_info=cause)
        finally:
            self._on_fatal(f"etcd consensus engine: {self._failure}")
        if self._member is not None:
            self._member.halt()
            self._member.fail_pending(self._not_serving_error)
        self._applied.close()

    async def propose(self, payload: bytes) -> object:
        """Commit a command and return its result. `Consensus.propose` lists the errors."""
        member = self._require_serving()
        if self._client.outage:
            raise self._client.outage_error()
        return await member.outbox.put(payload)

    async def read_index(self) -> int:
        """Wait until all acknowledged writes are applied, and return the read index."""
        index = await self._require_serving().head.index()
        await self.wait_applied(index)
        return index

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
        member = self._require_serving()
        if self._applied.value:
            await asyncio.shield(member.snapshots.start())

    def members(self) -> tuple[str, ...]:
        """Return the sorted names of the members."""
        configuration = self.status().configuration
        return tuple(sorted(map(self._name_of, (*configuration.voters, *configuration.learners))))

    @property
    def identity(self) -> Identity:
        """The cluster ID and node ID of this node. Available once the engine has started."""
        return self._require_serving().identity

    # The `Membership` and `Inbox` interfaces. `EtcdMembership` implements the status methods.

    def status(self) -> RaftStatus:
        """Return the current status."""
        return self._require_serving().membership.status()

    def watch_status(self) -> AsyncIterator[RaftStatus]:
        """Yield the status now and on each change of leader, term or configuration."""
        return self._require_serving().membership.watch_status()

    def member_progress(self) -> Mapping[int, MemberProgress]:
        """Return each member's replication progress; empty unless this node is the leader."""
        return self._require_serving().membership.member_progress()

    async def change_configuration(self, change: ConfChange) -> ConfState:
        """Raise UNSUPPORTED, because etcd's operator manages the members of etcd."""
        raise unsupported_error("membership changes are not supported")

    async def transfer_leadership(self, to: int) -> None:
        """Raise UNSUPPORTED, because etcd's operator manages the leadership of etcd."""
        raise unsupported_error("leadership transfer is not supported")

    def receive(self, sender: int, messages: Sequence[Message]) -> None:
        """Ignore Raft messages, which can only come from a node configured for another engine."""

    def report_unreachable(self, node: int) -> None:
        """Do nothing, because this engine sends no Raft messages."""

    async def open_snapshot(
        self, sender: int, message: Message, offer: SnapshotOffer
    ) -> InboundSnapshot:
        """Raise UNSUPPORTED, because nodes get snapshots from etcd."""
        raise unsupported_error("snapshots from other members are not accepted")

    async def append_forwarded(self, payloads: Sequence[bytes]) -> LogPosition:
        """Raise UNSUPPORTED, because nodes submit their commands through etcd."""
        raise unsupported_error("commands forwarded by other members are not accepted")

    def stream_updates(self, agent: int, after: int) -> AsyncGenerator[bytes, None]:
        """Raise UNSUPPORTED, because every node reads the log from etcd."""
        raise unsupported_error("agents are not supported")

    @property
    def follow_error(self) -> str:
        """Always ''. Only the Raft engine has agents, the nodes that follow a member's log."""
        return ""

    def _require_serving(self) -> Member:
        if self._member is None or self._phase is not Phase.SERVING:
            raise self._not_serving_error()
        return self._member

    def _not_serving_error(self, code: Code = Code.UNAVAILABLE) -> BlixardError:
        return not_serving_error(self._phase, self._failure, code)


def _release_lock(locked: tuple[DirectoryLock, Identity | None]) -> None:
    locked[0].release()
