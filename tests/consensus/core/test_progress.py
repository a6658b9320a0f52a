"""Flow control of replication to one follower."""

from __future__ import annotations

from blixard.consensus.core.progress import Inflights, Progress, ProgressState
from blixard.consensus.core.storage import NO_LIMIT


def progress(match: int = 0, next_index: int = 5, messages: int = 2) -> Progress:
    made = Progress(next_index, Inflights(messages, NO_LIMIT))
    made.match = match
    return made


def test_inflights_are_full_by_count_or_by_bytes() -> None:
    inflights = Inflights(3, 100)
    for index in (2, 4):
        inflights.add(index, 40)
        assert not inflights.is_full
    inflights.add(5, 40)
    assert inflights.is_full
    inflights.free_to(3)
    assert (len(inflights), inflights.is_full) == (2, False)
    inflights.add(6, 20)
    assert inflights.is_full
    inflights.free_to(6)
    assert (len(inflights), inflights.is_full) == (0, False)
    inflights.add(7, 1_000)
    assert inflights.is_full


def test_a_copy_is_independent() -> None:
    original = progress(match=3)
    original.become_replicate()
    original.record_sent(2, 10)
    copy = original.copy()
    original.record_sent(1, 10)
    assert original.is_paused
    original.update(4)
    assert (copy.match, copy.next, len(copy.inflights)) == (3, 6, 1)
    assert not copy.is_paused


def test_probe_pauses_until_it_gets_a_response() -> None:
    probe = progress()
    probe.record_sent(0, 0)
    assert not probe.is_paused
    probe.record_sent(1, 10)
    assert probe.is_paused
    assert probe.next == 5
    assert probe.decrease_to(4, 2)
    assert (probe.next, probe.is_paused) == (3, False)
    assert not probe.decrease_to(4, 2)
    # The next index never falls to the match index or to 0.
    assert progress(match=3, next_index=5).decrease_to(4, 0)
    bottom = progress(next_index=2)
    assert bottom.decrease_to(1, 0)
    assert bottom.next == 1


def test_replication_is_pipelined_up_to_the_inflight_limit() -> None:
    node = progress(match=4)
    node.become_replicate()
    for _ in range(2):
        assert not node.is_paused
        node.record_sent(3, 30)
    assert (node.next, node.is_paused) == (11, True)
    assert node.update(7)
    node.inflights.free_to(7)
    assert (node.match, node.is_paused, len(node.inflights)) == (7, False, 1)
    assert not node.update(7)
    assert not node.decrease_to(7, 3)
    assert node.decrease_to(9, 8)
    assert node.next == 8


def test_replication_resumes_after_the_snapshot_index() -> None:
    node = progress(match=2)
    node.become_snapshot(9)
    assert (node.state, node.is_paused, node.next, node.sent_commit) == (
        ProgressState.SNAPSHOT,
        True,
        10,
        9,
    )
    node.become_probe()
    assert (node.state, node.next, node.pending_snapshot) == (ProgressState.PROBE, 10, 0)
    failed = progress(match=2)
    failed.become_snapshot(9)
    failed.pending_snapshot = 0
    failed.become_probe()
    assert (failed.next, failed.sent_commit) == (3, 2)


def test_reset_clears_the_progress() -> None:
    node = progress(match=4)
    node.become_replicate()
    node.record_sent(3, 30)
    node.sent_commit = 4
    node.reset(0, 12)
    assert (node.match, node.next, node.sent_commit, len(node.inflights)) == (0, 12, 0, 0)
    assert not node.recent_active
