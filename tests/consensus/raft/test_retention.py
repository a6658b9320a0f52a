"""How long the log stays for who is sent a snapshot."""

from __future__ import annotations

from blixard.consensus.raft.retention import HELD_COMPACTIONS_MAX, LogRetention


def test_the_log_stays_until_all_have_what_a_trim_would_take() -> None:
    keeping = LogRetention()
    assert keeping.compaction_limit(100) == 100
    keeping.hold(2, 100)
    keeping.hold(3, 200)
    assert keeping.compaction_limit(300) == 100
    keeping.advance(2, 250)
    assert keeping.compaction_limit(300) == 200
    keeping.update({2: 300, 3: 50})
    assert keeping.compaction_limit(300) == 200, (
        "it goes on from the snapshot, whatever it had before"
    )
    keeping.release(3)
    assert keeping.compaction_limit(400) == 400


def test_who_is_no_member_any_more_or_of_another_leader_needs_nothing() -> None:
    keeping = LogRetention()
    keeping.hold(2, 100)
    keeping.update({})
    assert keeping.compaction_limit(200) == 200


def test_who_never_catches_up_is_given_up() -> None:
    keeping = LogRetention()
    keeping.hold(2, 100)
    kept = [keeping.compaction_limit(200 + number) for number in range(HELD_COMPACTIONS_MAX + 1)]
    assert kept == [100] * HELD_COMPACTIONS_MAX + [200 + HELD_COMPACTIONS_MAX]
