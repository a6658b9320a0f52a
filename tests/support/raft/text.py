"""Formats and parses entries, messages, Ready and node progress for the scenarios."""

from __future__ import annotations

import json
import re
from collections.abc import Iterable

from blixard.consensus.core.messages import (
    ConfChangeOp,
    ConfChangeSingle,
    ConfState,
    Entry,
    EntryKind,
    Message,
    MessageKind,
    Role,
    Snapshot,
    SnapshotMeta,
    decode_conf_change,
)
from blixard.consensus.core.progress import Progress
from blixard.consensus.core.ready import Ready
from blixard.consensus.core.status import ProgressStatus

ROLES = {
    Role.FOLLOWER: "StateFollower",
    Role.CANDIDATE: "StateCandidate",
    Role.LEADER: "StateLeader",
    Role.PRE_CANDIDATE: "StatePreCandidate",
}
_ENTRIES = {
    EntryKind.NORMAL: "EntryNormal",
    EntryKind.CONF_CHANGE: "EntryConfChange",
    EntryKind.CONF_CHANGE_V2: "EntryConfChangeV2",
}
_OPS = {
    "v": ConfChangeOp.ADD_VOTER,
    "l": ConfChangeOp.ADD_LEARNER,
    "r": ConfChangeOp.REMOVE,
    "u": ConfChangeOp.UPDATE,
}
_LETTERS = {op: letter for letter, op in _OPS.items()}


def parse_changes(text: str) -> tuple[ConfChangeSingle, ...]:
    """Parse changes such as ``v1 l2 r3 u4``: add a voter, add a learner, remove, update."""
    return tuple(ConfChangeSingle(_OPS[word[0]], int(word[1:])) for word in text.split())


def entry_text(entry: Entry) -> str:
    """Format an entry as ``term/index kind data``."""
    head = f"{entry.term}/{entry.index} {_ENTRIES[entry.kind]}"
    if entry.kind is EntryKind.NORMAL:
        # Go's %q, which for text without control characters is a JSON string.
        return f"{head} {json.dumps(entry.data.decode(), ensure_ascii=False)}"
    changes = decode_conf_change(entry.data).changes
    return " ".join([head, *(f"{_LETTERS[change.op]}{change.node}" for change in changes)])


def message_kind(kind: MessageKind) -> str:
    """Return the scenario name of a message kind, such as ``MsgAppResp`` for APP_RESP."""
    return "Msg" + "".join(part.capitalize() for part in kind.name.split("_"))


def message_text(message: Message) -> str:
    """Format a message. A snapshot or multiple entries take additional lines."""
    text = (
        f"{message.sender}->{message.to} {message_kind(message.kind)} "
        f"Term:{message.term} Log:{message.log_term}/{message.index}"
    )
    if message.reject:
        text += f" Rejected (Hint: {message.reject_hint})"
    if message.commit:
        text += f" Commit:{message.commit}"
    if len(message.entries) == 1:
        text += f" Entries:[{entry_text(message.entries[0])}]"
    elif message.entries:
        text += "".join([" Entries:[", *(f"\n  {entry_text(e)}" for e in message.entries), "\n]"])
    if message.snapshot is not None:
        text += f"\n  Snapshot: {snapshot_text(message.snapshot)}"
    return text


_MESSAGE = re.compile(
    r"(?P<sender>\d+)->(?P<to>\d+) (?P<kind>\w+) Term:(?P<term>\d+) "
    r"Log:(?P<log_term>\d+)/(?P<index>\d+)(?P<reject> Rejected \(Hint: (?P<hint>\d+)\))?"
    r"( Commit:(?P<commit>\d+))?( Ctx:(?P<context>\w+))?( Entries:\[(?P<entries>.*)\])?"
    r"( Snapshot:(?P<snap_term>\d+)/(?P<snap_index>\d+) voters=\((?P<voters>[\d ]*)\))?"
)
_ENTRY = re.compile(r'(\d+)/(\d+) EntryNormal "([^"]*)"')


def parse_message(line: str) -> Message:
    """Parse a one-line message. Entries must be normal; a snapshot is ``term/index voters=()``."""
    found = _MESSAGE.fullmatch(line)
    assert found is not None, line
    numbers = {
        name: int(found[name] or 0) for name in ("sender", "to", "term", "log_term", "index")
    }
    snapshot = None
    if found["voters"] is not None:
        state = ConfState(voters=tuple(map(int, found["voters"].split())))
        meta = SnapshotMeta(int(found["snap_index"]), int(found["snap_term"]), state)
        snapshot = Snapshot(meta, b"")
    return Message(
        next(kind for kind in MessageKind if message_kind(kind) == found["kind"]),
        **numbers,
        entries=tuple(
            Entry(int(term), int(index), EntryKind.NORMAL, data.encode())
            for term, index, data in _ENTRY.findall(found["entries"] or "")
        ),
        commit=int(found["commit"] or 0),
        snapshot=snapshot,
        reject=found["reject"] is not None,
        reject_hint=int(found["hint"] or 0),
        context=(found["context"] or "").encode(),
    )


def snapshot_text(snapshot: Snapshot) -> str:
    """Format a snapshot's index, term and configuration."""
    meta = snapshot.meta
    state = meta.conf_state
    return (
        f"Index:{meta.index} Term:{meta.term} ConfState:Voters:{_list(state.voters)} "
        f"VotersOutgoing:{_list(state.voters_outgoing)} Learners:{_list(state.learners)} "
        f"LearnersNext:{_list(state.learners_next)} AutoLeave:{str(state.auto_leave).lower()}"
    )


def _list(nodes: Iterable[int]) -> str:
    return f"[{' '.join(map(str, nodes))}]"


def ready_text(ready: Ready) -> str:
    """Format all parts of a Ready."""
    lines = [f"Ready MustSync={str(ready.must_sync).lower()}:"]
    if ready.soft_state is not None:
        lines.append(f"Lead:{ready.soft_state.leader} State:{ROLES[ready.soft_state.role]}")
    if ready.hard_state is not None:
        state = ready.hard_state
        vote = f" Vote:{state.vote}" if state.vote else ""
        lines.append(f"HardState Term:{state.term}{vote} Commit:{state.commit}")
    if ready.read_states:
        reads = (f"{{{read.index} {read.context.decode()}}}" for read in ready.read_states)
        lines.append(f"ReadStates [{' '.join(reads)}]")
    if ready.entries:
        lines += ["Entries:", *map(entry_text, ready.entries)]
    if ready.snapshot is not None:
        lines.append(f"Snapshot {snapshot_text(ready.snapshot)}")
    if ready.committed_entries:
        lines += ["CommittedEntries:", *map(entry_text, ready.committed_entries)]
    if ready.messages:
        lines += ["Messages:", *map(message_text, ready.messages)]
    return "\n".join(lines) if len(lines) > 1 or ready.must_sync else "<empty Ready>"


def progress_text(progress: ProgressStatus) -> str:
    """Format a node's progress as its leader reports it."""
    text = f"State{progress.state.capitalize()} match={progress.match} next={progress.next}"
    if progress.learner:
        text += " learner"
    if progress.paused:
        text += " paused"
    if progress.pending_snapshot:
        text += f" pendingSnap={progress.pending_snapshot}"
    if not progress.recent_active:
        text += " inactive"
    if progress.inflight:
        text += f" inflight={progress.inflight}{'[full]' if progress.inflight_full else ''}"
    return text


def raw_progress_text(progress: Progress) -> str:
    """Format the Raft core's internal progress record."""
    learner = " learner" if progress.learner else ""
    name = progress.state.name.capitalize()
    return f"State{name} match={progress.match} next={progress.next}{learner}"


def conf_state_text(state: ConfState) -> str:
    """Format as ``voters=(1 2)&&(1) learners=(3) learners_next=(1) autoleave``."""
    text = f"voters={_set(state.voters)}"
    if state.voters_outgoing:
        text += f"&&{_set(state.voters_outgoing)}"
    if state.learners:
        text += f" learners={_set(state.learners)}"
    if state.learners_next:
        text += f" learners_next={_set(state.learners_next)}"
    return text + (" autoleave" if state.auto_leave else "")


def _set(nodes: Iterable[int]) -> str:
    return f"({' '.join(map(str, nodes))})"
