"""Runs the task that feeds input to the Raft core and carries out each `Ready`.

While one batch is being written to disk the next batch accumulates, so all waiting proposals share
the cost of one fsync. Messages from other members are passed to the core as they arrive.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from functools import partial
from typing import TypeVar

import structlog

from blixard.aiokit.pacing import current_pacer
from blixard.aiokit.tasks import spawn
from blixard.aiokit.wakeup import Wakeup
from blixard.aiokit.watermark import Watermark
from blixard.consensus.core.errors import InvalidMessage, ProposalDropped, UnknownPeer
from blixard.consensus.core.messages import (
    NO_NODE,
    ConfChange,
    ConfState,
    Entry,
    HardState,
    Message,
    MessageKind,
    Role,
    Snapshot,
)
from blixard.consensus.core.node import RawNode
from blixard.consensus.core.ready import Ready
from blixard.consensus.raft.applier import Applier
from blixard.consensus.raft.elections import ElectionBackoff, LeaderStall
from blixard.consensus.raft.flush_times import FlushTimes
from blixard.consensus.raft.forwarder import ProposalForwarder
from blixard.consensus.raft.options import Options
from blixard.consensus.raft.ports import LogPosition, Network
from blixard.consensus.raft.proposals import Proposals, check_payload
from blixard.consensus.raft.reads import PendingReads
from blixard.consensus.raft.retention import LogRetention
from blixard.consensus.raft.runtime import Store, Worker
from blixard.consensus.raft.sender import MessageSender
from blixard.consensus.raft.snapshotter import Snapshotter
from blixard.model.errors import BlixardError, Code

T = TypeVar("T")

_LEADER, _SNAP = Role.LEADER, MessageKind.SNAP

_log = structlog.get_logger(__name__)


class Driver:
    """Drives the Raft core of a member. Must be used from a single event loop.

    :param log_worker: the thread that writes ``store``'s log.
    :param successor: returns the voter to which a stalled leader yields, or 0.
    :param on_failure: called with a fatal error; must halt the driver.
    """

    def __init__(
        self,
        core: RawNode,
        store: Store,
        network: Network,
        *,
        options: Options,
        log_worker: Worker,
        applier: Applier,
        proposals: Proposals,
        reads: PendingReads,
        snapshotter: Snapshotter,
        retention: LogRetention,
        flush_times: FlushTimes,
        successor: Callable[[], int],
        on_failure: Callable[[BaseException], None],
    ) -> None:
        self._core, self._store = core, store
        self._options = options
        self._log_worker = log_worker
        self._applier = applier
        self._proposals, self._reads = proposals, reads
        self._snapshotter = snapshotter
        self._flush_times = flush_times
        self._successor = successor
        self._backoff = ElectionBackoff(options.election_ticks, core.term)
        self._stall = LeaderStall(options.stall_seconds)
        self._on_failure = on_failure
        self._forwarder = ProposalForwarder(
            network, proposals, wake=self.wake, on_failure=on_failure
        )
        self._sender = MessageSender(
            store,
            network,
            retention,
            on_snapshot_sent=self._on_snapshot_sent,
            on_failure=on_failure,
        )
        self.changes = Watermark()
        """Advances whenever the leader, the term or the configuration changes."""
        self._last_status = (NO_NODE, 0, applier.position.conf_state)
        self.disk_full_error: BlixardError | None = None
        """The error that currently prevents writing to the log, if any."""
        self._now = asyncio.get_running_loop().time
        self._pacer = current_pacer()
        self._wakeup = Wakeup()
        self._stopping = self._halted = False
        self._busy_since: float | None = None
        self._leader_seen_at = self._now()
        # A hard state in which only the commit index changed is not saved at once. It is saved with
        # the next batch, or when the driver is idle.
        self._unsaved_hard_state: HardState | None = None
        self._commit_save_due = False
        self._is_idle = False
        self._timer: asyncio.TimerHandle | None = None
        self._task: asyncio.Task[None] | None = None

    def start(self) -> None:
        """Start the tick timer and the driver task."""
        self._schedule_tick()
        self._task = spawn(self._run(), name="consensus-driver", on_failure=self._on_failure)

    async def finish(self, timeout_seconds: float | None) -> None:
        """Finish pending requests, waiting at most ``timeout_seconds`` (None: no limit)."""
        self._stopping = True
        self.wake()
        if self._task is not None:
            await asyncio.wait([self._task], timeout=timeout_seconds)

    async def stop(self) -> None:
        """Stop immediately, without finishing pending requests."""
        self.halt()
        if self._task is not None:
            await asyncio.wait([self._task])
        if self._timer is not None:
            self._timer.cancel()
        await self._forwarder.close()
        await self._sender.close()

    def halt(self) -> None:
        """Stop writing, sending and responding."""
        self._halted = self._stopping = True
        self._sender.halt()
        self._wakeup.wake()

    def wake(self) -> None:
        """Signal that there may be work to do."""
        self._wakeup.wake()

    def _wake_if_needed(self) -> None:
        """Wake the task after a tick or a message, but only if there is work.

        Most ticks and messages cause no work.
        """
        if not self._is_idle or self._commit_save_due or self._core.has_ready():
            self.wake()

    # Input.

    def receive(
        self, sender: int, messages: Sequence[Message], *, with_snapshot: bool = False
    ) -> None:
        """Pass messages from another member to the core.

        :param with_snapshot: accept SNAP messages. A snapshot's data is transferred separately, and
            must be on disk before the core gets the message.
        """
        if self._halted:
            return
        self._pacer.give_way()
        step, own_id = self._core.step, self._store.identity.node_id
        for message in messages:
            if (
                message.sender != sender
                or message.to != own_id
                or (message.kind is _SNAP and not with_snapshot)
            ):
                _log.warning("message_dropped", sender=sender, claims=message.sender)
                continue
            try:
                step(message)
            except (UnknownPeer, InvalidMessage, ProposalDropped) as error:
                _log.debug("message_dropped", sender=sender, reason=str(error))
            except Exception as error:
                self._on_failure(error)
                return
        self._wake_if_needed()

    def deliver_snapshot(self, sender: int, message: Message) -> None:
        """Pass the SNAP message of a completely received snapshot to the core."""
        self.receive(sender, (message,), with_snapshot=True)

    def report_unreachable(self, node: int) -> None:
        """Report to the core that messages to a member are being lost."""
        self._core.report_unreachable(node)

    def append_forwarded(self, payloads: Sequence[bytes]) -> LogPosition:
        """Append commands forwarded by another node to the log.

        Raises UNAVAILABLE if this member cannot accept proposals, and INVALID_ARGUMENT for an
        invalid payload. In both cases none of the commands is in the log.
        """
        for payload in payloads:
            check_payload(payload)
        try:
            if self._core.role is not _LEADER or self._stopping or self.disk_full_error is not None:
                raise ProposalDropped("this member is not the leader")
            index = self._core.propose_many(payloads)
        except ProposalDropped as error:
            raise BlixardError(Code.UNAVAILABLE, error.message, retry_after=0.1) from None
        self._sender.mark_awaited(index + len(payloads) - 1)
        self.wake()
        return LogPosition(self._core.term, index)

    def _on_snapshot_sent(self, node: int, ok: bool) -> None:
        self._core.report_snapshot(node, ok)
        self.wake()

    def _schedule_tick(self) -> None:
        # Schedule each tick only when the previous tick runs. If the event loop or the host stalls,
        # the missed ticks are skipped. A burst of ticks could start an election before the leader's
        # queued heartbeats are handled.
        self._timer = asyncio.get_running_loop().call_later(self._options.tick_seconds, self._tick)

    def _tick(self) -> None:
        if self._halted:
            return
        self._schedule_tick()
        core = self._core
        try:
            if not self._backoff.skips_tick(
                core.term,
                has_leader=core.leader != NO_NODE,
                is_flushing=self._flush_times.is_flushing,
            ):
                core.tick()
            if self._busy_since is not None:
                self._tick_while_busy(self._busy_since)
        except Exception as error:
            self._on_failure(error)
            return
        now, leader_wait = self._now(), self._options.leader_wait_seconds
        if self._core.leader != NO_NODE:
            self._leader_seen_at = now
        elif now - self._leader_seen_at > leader_wait:
            self._proposals.expire(now - leader_wait)
            self._reads.expire_confirmed(now - leader_wait)
        self._reads.expire(now - leader_wait)
        self._reads.retry_round(now - self._options.election_ticks * self._options.tick_seconds / 2)
        self._forwarder.resume()
        self._commit_save_due = self._unsaved_hard_state is not None
        self._wake_if_needed()

    def _tick_while_busy(self, busy_since: float) -> None:
        """Keep a slow disk of this member from delaying a change of leader."""
        core, now = self._core, self._now()
        if core.leader != self._last_status[0]:
            self._notify_changes()
        if core.role is not _LEADER or self.disk_full_error is not None:
            return
        if self._proposals.has_queued and now - busy_since > self._options.stall_seconds:
            self._propose()  # shows whether the other voters can commit without this member
        should_yield = self._stall.should_yield(
            busy_since,
            now,
            flush_seconds=self._flush_times.typical_seconds,
            is_overtaken=core.is_overtaken,
        )
        if should_yield and not core.basic_status().lead_transferee and (to := self._successor()):
            _log.warning("yielding_to_faster_voter", to=to, busy_seconds=round(now - busy_since, 1))
            core.transfer_leader(to)

    # Main loop.

    async def _run(self) -> None:
        core, wakeup = self._core, self._wakeup
        while not self._halted:
            # Clear before checking for work, so that input arriving meanwhile is not missed.
            wakeup.clear()
            self._send_requests()
            if self._proposals.has_queued and core.role is _LEADER:
                self._propose()
            if core.has_ready():
                self._busy_since = self._now()
                await self._process_ready(core.ready())
                self._busy_since = None
            elif self._snapshotter.is_due and self._applier.position.index:
                self._snapshotter.start(self._applier.position)
            elif self._stopping and not (self._proposals.has_pending or self._reads.has_pending):
                self._sender.flush()
                await self._save_commit()
                return
            elif self._commit_save_due:
                await self._save_commit()
            else:
                # While requests are queued, every tick and message must wake the task to retry.
                self._is_idle = not (
                    self._proposals.has_queued or self._reads.has_pending or self._stopping
                )
                await wakeup.wait()
                self._is_idle = False

    def _send_requests(self) -> None:
        """Request a read index and, if another member is the leader, forward queued proposals."""
        core = self._core
        self._reads.start_round(core.read_index)
        if self._proposals.has_queued and core.role is not _LEADER and core.leader != NO_NODE:
            self._forwarder.forward(core.leader)

    def _propose(self) -> None:
        batch = self._proposals.take_batch()
        try:
            index = self._core.propose_many([proposal.payload for proposal in batch])
        except ProposalDropped:
            # A leadership transfer is in progress, or too many entries are uncommitted.
            self._proposals.requeue(batch)
        else:
            self._proposals.mark_appended(LogPosition(self._core.term, index), batch)

    async def _process_ready(self, ready: Ready) -> None:
        """Carry out the steps of a `Ready` in the order that it prescribes."""
        self._notify_changes()
        committed = ready.committed_entries
        if ready.must_sync or ready.snapshot is not None:
            self._sender.send(ready.messages_before_sync)
            saving = self._start_save(ready)
            # Committed entries that are already on disk can be applied during the write.
            durable_count = _count_before(committed, ready.entries)
            if durable_count:
                await self._apply(committed[:durable_count])
            committed = committed[durable_count:]
            saved = await self._wait_durable(ready, saving, early=not committed)
            if saved is None:
                return
            ready = saved
            if ready.snapshot is not None:
                # Install the snapshot before acknowledging it. Installing a large snapshot keeps a
                # member busy for seconds. If the member acknowledged first, the leader would
                # consider it caught up and could promote it to voter while it is still busy.
                await self._install_snapshot(ready.snapshot)
            self._sender.send(ready.messages_after_sync)
        else:
            self._unsaved_hard_state = ready.hard_state or self._unsaved_hard_state
            self._sender.send(ready.messages)
        if ready.read_states:
            self._reads.confirm(ready.read_states)
        if committed:
            await self._apply(committed)
        if not self._halted:
            self._core.advance(ready)
            self._reads.mark_applied(self._applier.applied.value)
            self._notify_changes()

    async def _apply(self, entries: Sequence[Entry]) -> None:
        if not self._halted:
            await self._applier.apply(entries, self._apply_conf_change, self._process_early_work)
            self._snapshotter.count_applied(
                len(entries), sum([len(entry.data) for entry in entries])
            )

    def _apply_conf_change(self, change: ConfChange) -> ConfState:
        # `MessageSender` briefly holds back commit index updates. Send them first, because the
        # leader sends nothing more to a member after applying that member's removal. Without the
        # update, that member would not learn that its removal is committed.
        self._sender.flush()
        return self._core.apply_conf_change(change)

    async def _work_while_waiting(self, call: asyncio.Future[T], *, early: bool = False) -> T:
        """Wait for a call in the log thread, and meanwhile send messages and serve reads.

        :param early: whether entries that are committed meanwhile may be applied.
        """
        call.add_done_callback(lambda _: self._wakeup.wake())
        while not call.done():
            self._wakeup.clear()
            self._process_early_work()
            if early and not self._halted and (entries := self._core.early_entries()):
                await self._apply(entries)
                self._core.applied_early(entries)
            else:
                await self._wakeup.wait()
        return call.result()

    def _process_early_work(self) -> None:
        """Process messages and reads that do not depend on the `Ready` in progress."""
        if self._halted:
            return
        self._send_requests()
        self._reads.confirm(self._core.early_reads())
        self._reads.mark_applied(self._applier.applied.value)
        # A member that cannot write stops sending. A leader is then replaced, and a follower no
        # longer makes the leader believe in a quorum that commits nothing.
        since = self._busy_since
        is_hung = since is not None and self._now() - since > self._options.hung_seconds
        if self.disk_full_error is None and not is_hung:
            self._sender.send(self._core.early_messages())

    def _notify_changes(self) -> None:
        """Notify watchers if the leader, the term or the configuration has changed."""
        core = self._core
        status = (core.leader, core.term, self._applier.position.conf_state)
        if status == self._last_status:
            return
        if core.leader != self._last_status[0]:
            _log.info("leader_changed", leader=core.leader, term=core.term)
            self._reads.retry_round()
            self._forwarder.resume()
        self._last_status = status
        self.changes.advance(self.changes.value + 1)

    # Persistence.

    def _start_save(self, ready: Ready) -> asyncio.Future[None]:
        save = partial(
            self._store.save,
            ready.hard_state or self._unsaved_hard_state,
            ready.entries,
            must_sync=ready.must_sync,
            snapshot=ready.snapshot,
        )
        return self._log_worker.run(self._flush_times.begin(save))

    async def _wait_durable(
        self, ready: Ready, saving: asyncio.Future[None], *, early: bool
    ) -> Ready | None:
        """Wait until a `Ready` is durable, retrying while the disk is full.

        Returns the part of the `Ready` that remains to be done, or None if the driver halts first.
        """
        while True:
            try:
                await self._work_while_waiting(saving, early=early)
            except BlixardError as error:
                self._flush_times.end()
                if error.code is not Code.UNAVAILABLE:
                    raise
                if (remaining := self._core.withdraw(ready)) is not None:
                    _log.error("no_space_for_the_log", reason=str(error))
                    self._proposals.fail_withdrawn(self._core.basic_status().last_index, error)
                    self._unsaved_hard_state = ready.hard_state or self._unsaved_hard_state
                    return remaining
                await self._wait_for_space(error)
                if self._halted:
                    return None
                saving = self._start_save(ready)
            else:
                self._flush_times.end()
                self.disk_full_error = self._unsaved_hard_state = None
                return None if self._halted else ready

    async def _wait_for_space(self, error: BlixardError) -> None:
        """Fail pending requests. Then wait for a request or a tick before the write is retried."""
        if self.disk_full_error is None:
            _log.error("no_space_for_the_log", reason=str(error))
        self.disk_full_error = error
        self._proposals.fail_all(error, f"{error.message}; other members may have the command")
        self._reads.fail_all(error)
        if self._stopping:
            self.halt()
            return
        self._wakeup.clear()
        await self._wakeup.wait()

    async def _save_commit(self) -> None:
        self._commit_save_due = False
        if self._unsaved_hard_state is None:
            return
        save = partial(self._store.save, self._unsaved_hard_state, (), must_sync=False)
        self._busy_since = self._now()
        try:
            # Even a write without a flush blocks on a saturated disk, or waits for a compaction.
            await self._work_while_waiting(self._log_worker.run(save))
        except BlixardError as error:
            _log.warning("commit_index_not_saved", reason=str(error))
        else:
            self._unsaved_hard_state = None
        finally:
            self._busy_since = None

    async def _install_snapshot(self, snapshot: Snapshot) -> None:
        newest = self._store.newest_snapshot
        assert newest is not None and newest.meta == snapshot.meta
        state = await self._work_while_waiting(
            self._log_worker.run(partial(self._applier.read_snapshot, newest))
        )
        self._applier.restore(snapshot.meta, state)
        _log.info("snapshot_installed", index=snapshot.meta.index, bytes=newest.ref.size)


def _count_before(committed: Sequence[Entry], new: Sequence[Entry]) -> int:
    """Return the number of committed entries that precede the new entries."""
    if not committed or not new:
        return len(committed)
    return min(len(committed), max(0, new[0].index - committed[0].index))
