"""Which news a leader holds back, and what brings them along."""

from __future__ import annotations

from blixard.consensus.core.messages import Entry, EntryKind, Message, MessageKind
from blixard.consensus.raft.commit_delay import CommitDelay


def _append(to: int, commit: int, *, entries: int = 0) -> Message:
    added = tuple(
        Entry(1, commit + 1 + number, EntryKind.NORMAL, b"x") for number in range(entries)
    )
    return Message(MessageKind.APP, to, 1, 1, 1, commit, added, commit)


def test_the_next_append_takes_news_along() -> None:
    news = CommitDelay()
    assert news.filter_messages([_append(2, 5), _append(3, 5)]) == []
    append = _append(2, 5, entries=1)
    assert news.filter_messages([append]) == [append]
    assert news.take_held() == [_append(3, 5)]
    assert not news


def test_only_the_newest_are_kept() -> None:
    news = CommitDelay()
    news.filter_messages([_append(2, 5)])
    news.filter_messages([_append(2, 6)])
    assert news.take_held() == [_append(2, 6)]


def test_anything_else_comes_after_what_was_held() -> None:
    news = CommitDelay()
    news.filter_messages([_append(2, 5), _append(3, 5)])
    answer = Message(MessageKind.READ_INDEX_RESP, 2, 1, 1, index=5)
    assert news.filter_messages([answer]) == [_append(2, 5), answer]
    assert news.take_held() == [_append(3, 5)]


def test_news_that_a_caller_elsewhere_waits_for_leave_at_once() -> None:
    news = CommitDelay()
    news.mark_awaited(7)
    for commit in (6, 8):
        now = [_append(2, commit), _append(3, commit)]
        assert news.filter_messages(now) == now
    assert news.filter_messages([_append(2, 9)]) == []
