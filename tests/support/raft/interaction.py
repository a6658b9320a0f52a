"""Drives several Raft nodes and their messages with the directives of a scenario.

Time passes and messages arrive only through directives. In addition to the directives of the public
scenarios, these are supported:

- ``restart`` (optionally ``torn``), ``snapshot``, ``read-index`` and ``commit-index``
- ``hard-state``, which shows the state on disk
- ``report-unreachable`` and ``report-snapshot``
- ``step``, which injects messages
- ``partial-ready`` and ``finish-ready``, to test events during a disk sync
- ``deliver-msgs`` with ``duplicate`` and ``keep``
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager

from blixard.consensus.core.config import Config
from blixard.consensus.core.errors import ProposalDropped, UnknownPeer
from blixard.consensus.core.messages import (
    ConfChange,
    ConfChangeTransition,
    ConfState,
    EntryKind,
    HardState,
    Message,
    MessageKind,
    Snapshot,
    SnapshotMeta,
    decode_conf_change,
)
from blixard.consensus.core.node import RawNode
from blixard.consensus.core.ready import Ready
from blixard.consensus.core.storage import NO_LIMIT
from blixard.model.errors import BlixardError
from tests.support.raft.datadriven import Directive
from tests.support.raft.log_storage import MemoryStorage
from tests.support.raft.text import (
    ROLES,
    entry_text,
    message_kind,
    message_text,
    parse_changes,
    parse_message,
    progress_text,
    ready_text,
)

ELECTION_TICK, HEARTBEAT_TICK = 3, 1


class Store(MemoryStorage):
    """Storage whose snapshot always covers all applied entries."""

    def __init__(self, snapshot: Snapshot) -> None:
        super().__init__(snapshot)
        self.applied = snapshot

    def snapshot(self) -> Snapshot:
        return self.applied


class Member:
    """A node, its storage, and a state machine that concatenates the commands."""

    def __init__(self, config: Config, store: Store) -> None:
        self.config, self.store = config, store
        self.node = RawNode(config, store)
        self.unsynced: Ready | None = None

    def restart(self) -> None:
        """Crash and restart from the synced state. The state machine is always durable."""
        applied = self.store.applied.meta
        self.store.set_conf_state(applied.conf_state)
        values = {name: getattr(self.config, name) for name in self.config.__struct_fields__}
        self.__init__(Config(**{**values, "applied": applied.index}), self.store)  # type: ignore[misc]

    def save(self, ready: Ready) -> None:
        """Make a Ready durable."""
        if ready.hard_state is not None:
            self.store.set_hard_state(ready.hard_state)
        if ready.snapshot is not None:
            self.store.apply_snapshot(ready.snapshot)
            self.store.applied = ready.snapshot
        self.store.append(ready.entries)

    def apply(self, ready: Ready) -> None:
        """Apply the committed entries."""
        for entry in ready.committed_entries:
            data, state = self.store.applied.data, self.store.applied.meta.conf_state
            if entry.kind is EntryKind.NORMAL:
                data += entry.data
            else:
                state = self.node.apply_conf_change(decode_conf_change(entry.data))
            self.store.applied = Snapshot(SnapshotMeta(entry.index, entry.term, state), data)


class Interaction:
    """Executes directives and returns their output as text."""

    def __init__(self) -> None:
        self.members: dict[int, Member] = {}
        self.messages: list[Message] = []
        self.quiet = False
        self._lines: list[str] = []
        self._indent = ""
        self._commands: dict[str, Callable[[Directive], None]] = {
            "log-level": self._log_level,
            "add-nodes": self._add_nodes,
            "campaign": lambda d: self._node(d).campaign(),
            "compact": self._compact,
            "send-snapshot": self._send_snapshot,
            "deliver-msgs": self._deliver_msgs,
            "process-ready": self._process_ready,
            "stabilize": self._stabilize,
            "status": self._status,
            "raft-log": self._raft_log,
            "raft-state": self._raft_state,
            "propose": self._propose,
            "propose-conf-change": self._propose_conf_change,
            "set-randomized-election-timeout": self._set_timeout,
            "tick-heartbeat": lambda d: self._tick(d, HEARTBEAT_TICK),
            "tick-election": lambda d: self._tick(d, ELECTION_TICK),
            "transfer-leadership": self._transfer,
            "read-index": lambda d: self._node(d).read_index(d.words[1].encode()),
            "report-unreachable": lambda d: self._node(d).report_unreachable(int(d.words[1])),
            "report-snapshot": lambda d: self._node(d).report_snapshot(
                int(d.words[1]), d.words[2] == "ok"
            ),
            "restart": self._restart,
            "snapshot": self._snapshot,
            "step": self._step,
            "partial-ready": self._partial_ready,
            "finish-ready": self._finish_ready,
            "hard-state": self._hard_state,
            "commit-index": lambda d: self._write_output(
                str(self._node(d).basic_status().hard_state.commit)
            ),
        }

    def run(self, directive: Directive) -> str:
        """Execute one directive and return its output, or "ok" if there is none."""
        self._lines, self._indent = [], ""
        before = self.quiet
        level = directive.text("log-level")
        if level:
            self.quiet = level == "none"
        try:
            self._commands[directive.command](directive)
        except BlixardError as error:
            self._write_output(_error_text(error))
        output = "" if self.quiet else "\n".join(self._lines)
        if level:
            self.quiet = before
        return output or "ok"

    def _write_output(self, text: str) -> None:
        self._lines += [self._indent + line for line in text.splitlines()]

    @contextmanager
    def _indented(self) -> Iterator[None]:
        self._indent += "  "
        yield
        self._indent = self._indent[:-2]

    def _member(self, directive: Directive) -> Member:
        return self.members[int(directive.words[0])]

    def _node(self, directive: Directive) -> RawNode:
        return self._member(directive).node

    def _log_level(self, directive: Directive) -> None:
        self.quiet = directive.words[0] == "none"

    def _add_nodes(self, directive: Directive) -> None:
        voters = directive.numbers("voters")
        meta = SnapshotMeta(
            directive.number("index"),
            1 if directive.number("index") else 0,
            ConfState(voters=tuple(voters), learners=tuple(directive.numbers("learners"))),
        )
        for _ in range(int(directive.words[0])):
            node = len(self.members) + 1
            config = Config(
                id=node,
                random=lambda n: 0,
                election_tick=ELECTION_TICK,
                heartbeat_tick=HEARTBEAT_TICK,
                applied=meta.index,
                max_size_per_message=directive.number("max-size-per-message", NO_LIMIT),
                max_committed_size_per_ready=directive.number(
                    "max-committed-size-per-ready", NO_LIMIT
                ),
                max_uncommitted_size=directive.number("max-uncommitted-size", NO_LIMIT),
                max_inflight_messages=directive.number("inflight", NO_LIMIT),
                check_quorum=directive.flag("checkquorum"),
                pre_vote=directive.flag("prevote"),
                step_down_on_removal=directive.flag("step-down-on-removal"),
                disable_conf_change_validation=directive.flag("disable-conf-change-validation"),
            )
            self.members[node] = Member(config, Store(Snapshot(meta, b"")))

    def _restart(self, directive: Directive) -> None:
        """Restart a node.

        ``torn`` persists the entries of partial-ready, but not the hard state.
        """
        member = self._member(directive)
        if "torn" in directive.words:
            assert member.unsynced is not None
            member.store.append(member.unsynced.entries)
        member.restart()

    def _snapshot(self, directive: Directive) -> None:
        """Print the content of a node's state machine."""
        applied = self._member(directive).store.applied
        self._write_output(f'{applied.meta.term}/{applied.meta.index} "{applied.data.decode()}"')

    def _compact(self, directive: Directive) -> None:
        self._member(directive).store.compact(int(directive.words[1]))
        self._raft_log(directive)

    def _send_snapshot(self, directive: Directive) -> None:
        """Send a snapshot out of band, without the knowledge of the sender's Raft core."""
        sender, to = map(int, directive.words)
        member = self.members[sender]
        term = member.node.basic_status().hard_state.term
        message = Message(
            MessageKind.SNAP, sender=sender, to=to, term=term, snapshot=member.store.snapshot()
        )
        self.messages.append(message)
        self._write_output(message_text(message))

    def _process_ready(self, directive: Directive) -> None:
        for word in directive.words:
            self._handle_ready(int(word))

    def _handle_ready(self, node: int) -> None:
        member = self.members[node]
        ready = member.node.ready()
        self._write_output(ready_text(ready))
        member.save(ready)
        self._finish(member, ready)

    def _finish(self, member: Member, ready: Ready) -> None:
        member.apply(ready)
        self.messages += ready.messages
        member.node.advance(ready)

    def _partial_ready(self, directive: Directive) -> None:
        """Take a Ready and send the messages allowed before the sync. Nothing is written yet."""
        member = self._member(directive)
        ready = member.node.ready()
        self._write_output(ready_text(ready))
        self.messages += ready.messages_before_sync
        member.unsynced = ready

    def _finish_ready(self, directive: Directive) -> None:
        """Complete a partial-ready: sync, apply, send and advance."""
        member = self._member(directive)
        ready, member.unsynced = member.unsynced, None
        assert ready is not None
        member.save(ready)
        member.apply(ready)
        self.messages += ready.messages_after_sync
        member.node.advance(ready)

    def _stabilize(self, directive: Directive) -> None:
        nodes = [int(word) for word in directive.words] or list(self.members)
        busy = True
        while busy:
            busy = False
            for node in nodes:
                if self.members[node].node.has_ready():
                    busy = True
                    self._write_output(f"> {node} handling Ready")
                    with self._indented():
                        self._handle_ready(node)
            for node in nodes:
                if any(message.to == node for message in self.messages):
                    busy = True
                    self._write_output(f"> {node} receiving messages")
                    with self._indented():
                        self._deliver(node, drop=False)

    def _deliver_msgs(self, directive: Directive) -> None:
        kind = directive.text("type")
        for key, values in directive.arguments:
            if key == "drop":
                for value in values:
                    self._deliver(int(value), drop=True, kind=kind)
            elif not values and key not in ("duplicate", "keep"):
                self._deliver(
                    int(key),
                    drop=False,
                    kind=kind,
                    times=2 if "duplicate" in directive.words else 1,
                    keep="keep" in directive.words,
                )
        if not self._lines:
            self._write_output("no messages")

    def _deliver(
        self, node: int, *, drop: bool, kind: str = "", times: int = 1, keep: bool = False
    ) -> None:
        chosen = [
            message
            for message in self.messages
            if message.to == node and (not kind or message_kind(message.kind) == kind)
        ]
        if not keep:
            self.messages = [m for m in self.messages if all(m is not c for c in chosen)]
        for message in chosen * times:
            self._write_output(f"{'dropped: ' if drop else ''}{message_text(message)}")
            if not drop:
                try:
                    self.members[node].node.step(message)
                except BlixardError as error:
                    self._write_output(_error_text(error))

    def _step(self, directive: Directive) -> None:
        """Deliver the messages in the input, one per line, as if from the network."""
        for line in directive.input.splitlines():
            message = parse_message(line)
            self.members[message.to].node.step(message)

    def _status(self, directive: Directive) -> None:
        for node, progress in self._node(directive).status().progress.items():
            self._write_output(f"{node}: {progress_text(progress)}")

    def _raft_log(self, directive: Directive) -> None:
        store = self._member(directive).store
        first, last = store.first_index(), store.last_index()
        if first > last:
            self._write_output(f"log is empty: first index={first}, last index={last}")
        for entry in store.entries(first, last + 1, NO_LIMIT):
            self._write_output(entry_text(entry))

    def _raft_state(self, directive: Directive) -> None:
        for node, member in self.members.items():
            status = member.node.status()
            state = status.conf_state
            voter = "Voter" if node in (*state.voters, *state.voters_outgoing) else "Non-Voter"
            soft, hard = status.basic.soft_state, status.basic.hard_state
            self._write_output(
                f"{node}: {ROLES[soft.role]} ({voter}) Term:{hard.term} Lead:{soft.leader}"
            )

    def _hard_state(self, directive: Directive) -> None:
        state: HardState = self._member(directive).store.initial_state()[0]
        self._write_output(f"Term:{state.term} Vote:{state.vote} Commit:{state.commit}")

    def _propose(self, directive: Directive) -> None:
        node = self._node(directive)
        node.propose_many([word.encode() for word in directive.words[1:]])

    def _propose_conf_change(self, directive: Directive) -> None:
        change = ConfChange(
            {
                "auto": ConfChangeTransition.AUTO,
                "implicit": ConfChangeTransition.JOINT_IMPLICIT,
                "explicit": ConfChangeTransition.JOINT_EXPLICIT,
            }[directive.text("transition", "auto")],
            parse_changes(directive.input),
        )
        simple = directive.flag("v1")
        self._node(directive).propose_conf_change(
            change, EntryKind.CONF_CHANGE if simple else EntryKind.CONF_CHANGE_V2
        )

    def _set_timeout(self, directive: Directive) -> None:
        raft = self._node(directive)._raft
        raft.randomized_election_timeout = directive.number("timeout")

    def _tick(self, directive: Directive, ticks: int) -> None:
        for _ in range(ticks):
            self._node(directive).tick()

    def _transfer(self, directive: Directive) -> None:
        leader = self.members[directive.number("from")].node
        leader.transfer_leader(directive.number("to"))


def _error_text(error: BlixardError) -> str:
    if isinstance(error, ProposalDropped):
        return "raft proposal dropped"
    if isinstance(error, UnknownPeer):
        return "raft: cannot step as peer not found"
    return str(error)
