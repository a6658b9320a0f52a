"""Log retention for followers that are receiving a snapshot."""

from __future__ import annotations

from blixard.consensus.raft.retention import HELD_COMPACTIONS_MAX, LogRetention


def test_log_is_retained_until_every_follower_has_caught_up() -> None:
    retention = LogRetention()
    assert retention.compaction_limit(100) == 100
    retention.hold(2, 100)
    retention.hold(3, 200)
    assert retention.compaction_limit(300) == 100
    retention.advance(2, 250)
    assert retention.compaction_limit(300) == 200
    retention.update({2: 300, 3: 50})
    assert retention.compaction_limit(300) == 200, "the follower continues from the snapshot index"
    retention.release(3)
    assert retention.compaction_limit(400) == 400


def test_retention_ends_for_followers_that_are_no_longer_tracked() -> None:
    retention = LogRetention()
    retention.hold(2, 100)
    retention.update({})
    assert retention.compaction_limit(200) == 200


def test_retention_ends_for_a_follower_that_never_catches_up() -> None:
    retention = LogRetention()
    retention.hold(2, 100)
    kept = [retention.compaction_limit(200 + number) for number in range(HELD_COMPACTIONS_MAX + 1)]
    assert kept == [100] * HELD_COMPACTIONS_MAX + [200 + HELD_COMPACTIONS_MAX]
