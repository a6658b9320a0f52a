"""The leader delays messages that only advance the commit index."""

from __future__ import annotations

from blixard.consensus.core.messages import Entry, EntryKind, Message, MessageKind
from blixard.consensus.raft.commit_delay import CommitDelay


def _append(to: int, commit: int, *, entries: int = 0) -> Message:
    added = tuple(
        Entry(1, commit + 1 + number, EntryKind.NORMAL, b"x") for number in range(entries)
    )
    return Message(MessageKind.APP, to, 1, 1, 1, commit, added, commit)


def test_next_append_replaces_the_held_commit_update() -> None:
    delay = CommitDelay()
    assert delay.filter_messages([_append(2, 5), _append(3, 5)]) == []
    append = _append(2, 5, entries=1)
    assert delay.filter_messages([append]) == [append]
    assert delay.take_held() == [_append(3, 5)]
    assert not delay


def test_only_the_newest_commit_update_is_held() -> None:
    delay = CommitDelay()
    delay.filter_messages([_append(2, 5)])
    delay.filter_messages([_append(2, 6)])
    assert delay.take_held() == [_append(2, 6)]


def test_other_messages_flush_the_held_update_first() -> None:
    delay = CommitDelay()
    delay.filter_messages([_append(2, 5), _append(3, 5)])
    response = Message(MessageKind.READ_INDEX_RESP, 2, 1, 1, index=5)
    assert delay.filter_messages([response]) == [_append(2, 5), response]
    assert delay.take_held() == [_append(3, 5)]


def test_awaited_commit_update_is_sent_immediately() -> None:
    delay = CommitDelay()
    delay.mark_awaited(7)
    for commit in (6, 8):
        now = [_append(2, commit), _append(3, commit)]
        assert delay.filter_messages(now) == now
    assert delay.filter_messages([_append(2, 9)]) == []
