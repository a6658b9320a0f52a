"""Piece selection: what a node requests from which peer, and what a seed offers to which peer."""

from __future__ import annotations

import random

import pytest

from blixard.images.swarm.contacts import FIRST_PAUSE_SECONDS, OTHER_LINKS_MAX, Contacts
from blixard.images.swarm.offers import WINDOW_PIECES_MIN, SuperSeeder
from blixard.images.swarm.pieces import first_piece, piece_set
from blixard.images.swarm.planner import FIRST_PIECE_SECONDS, RequestPlanner
from blixard.images.swarm.priority_gate import (
    DELAY_SECONDS_MAX,
    QUIET_SECONDS,
    URGENT,
    PriorityGate,
    priority_rank,
)
from blixard.images.swarm.rarity import RarityCounter
from blixard.images.swarm.token_bucket import TokenBucket
from blixard.model.transfer import Priority


@pytest.mark.parametrize("seed", range(5))
def test_rarity_counter_finds_the_rarest_pieces(seed: int) -> None:
    rng = random.Random(seed)
    rarity, sets = RarityCounter(), [rng.getrandbits(100) for _ in range(20)]
    for pieces in sets:
        rarity.add(pieces)
    for pieces in sets[:7]:
        rarity.remove(pieces)
    counts = [sum(pieces >> piece & 1 for pieces in sets[7:]) for piece in range(100)]
    among = rng.getrandbits(100) | 1
    least = min(counts[piece] for piece in range(100) if among >> piece & 1)
    expected = piece_set((p for p in range(100) if among >> p & 1 and counts[p] == least), 100)
    assert rarity.rarest(among) == expected


def test_out_of_range_piece_numbers_are_ignored() -> None:
    assert piece_set([0, 9, 10, -1, 10**12], 10) == 1 | 1 << 9


def test_rarest_piece_is_requested_first_and_once() -> None:
    planner = RequestPlanner((1 << 8) - 1)
    planner.join("a", 0.0)
    planner.join("b", 0.0)
    planner.record_offer("a", 0b1111)
    planner.record_offer("b", 0b0111)
    assert planner.next_requests("a", 0.0)[0] == 3
    requested = planner.next_requests("b", 0.0)
    assert requested
    assert not set(requested) & set(planner.neighbours["a"].requested_at)


def test_first_piece_is_requested_alone_to_probe_the_link() -> None:
    planner = RequestPlanner(0b1111, probe_first=True)
    planner.join("a", 0.0)
    planner.record_offer("a", 0b1111)
    (first,) = planner.next_requests("a", 0.0)
    assert planner.next_requests("a", 1.0) == []
    planner.record_arrival("a", first, 1.0)
    assert len(planner.next_requests("a", 1.0)) == 2


def test_overdue_piece_is_requested_from_another_peer() -> None:
    planner = RequestPlanner(0b1)
    for node in ("a", "b"):
        planner.join(node, 0.0)
        planner.record_offer(node, 0b1)
    assert planner.next_requests("a", 0.0) == [0]
    assert planner.next_requests("b", 0.1, retry_overdue=True) == []
    assert planner.next_requests("b", 60.0, retry_overdue=True) == [0]
    assert planner.stalled_since("a") == 0.0
    assert planner.record_arrival("b", 0, 60.1) == ["a"], "the request to a is cancelled"
    assert planner.missing == 0


def test_requests_to_a_departed_peer_are_reassigned() -> None:
    planner = RequestPlanner(0b11)
    for node in ("a", "b"):
        planner.join(node, 0.0)
        planner.record_offer(node, 0b11)
    assert sorted(planner.next_requests("a", 0.0)) == [0, 1]
    assert planner.next_requests("b", 0.0) == []
    planner.leave("a")
    assert sorted(planner.next_requests("b", 0.0)) == [0, 1]


def test_each_piece_is_offered_to_one_node() -> None:
    offers = SuperSeeder(100)
    offers.join("a", 0.0)
    offers.join("b", 0.0)
    first, second = offers.next_offers("a", 0.0), offers.next_offers("b", 0.0)
    assert len(first) == len(second) == WINDOW_PIECES_MIN
    assert not set(first) & set(second)
    offers.leave("a")
    assert first_piece(piece_set(first, 100)) in offers_after(offers, "b", second)


def offers_after(offers: SuperSeeder, node: str, got: list[int]) -> list[int]:
    offers.record_received(node, piece_set(got, 100), 1.0)
    return offers.next_offers(node, 1.0)


def test_overdue_pieces_are_offered_last_and_relayed_pieces_not_at_all() -> None:
    offers = SuperSeeder(16)
    for node in ("slow", "other", "third"):
        offers.join(node, 0.0)
    (relayed, *late), others = offers.next_offers("slow", 0.0), offers.next_offers("other", 0.0)
    for node in ("other", "third"):
        offers.record_received(node, piece_set([relayed, *others], 16), 0.5)
    fresh = offers.next_offers("other", 10.0)
    assert not {*fresh} & {*late}
    for node in ("other", "third"):
        offers.record_received(node, piece_set([*fresh, *late[1:]], 16), 10.0)
    *rest, last = offers.next_offers("third", 10.0)
    assert {*rest} == {*range(16)} - {relayed, *late, *others, *fresh}
    assert last == late[0]


def test_pieces_of_a_node_that_never_relays_are_offered_again_first() -> None:
    offers = SuperSeeder(16)
    for node in ("silent", "other"):
        offers.join(node, 0.0)
    kept = offers.next_offers("silent", 0.0)
    assert offers.next_offers("other", 10.0)[: len(kept)] == kept


def test_requests_to_a_fast_peer_are_batched() -> None:
    planner = RequestPlanner((1 << 1000) - 1)
    planner.join("a", 0.0)
    planner.record_offer("a", planner.missing)
    now, asks = 0.0, 0
    while planner.missing.bit_count() > 100:
        if not planner.has_enough_requests("a"):
            asks += bool(planner.next_requests("a", now))
        now += 0.01
        planner.record_arrival("a", next(iter(planner.neighbours["a"].requested_at)), now)
    assert asks < 150
    planner.next_requests("a", now)
    assert planner.has_enough_requests("a")


def test_seeds_start_with_different_pieces() -> None:
    shown = []
    for place in range(3):
        offers = SuperSeeder(100)
        offers.join("a", 0.0, holder_index=place, holder_count=3)
        shown += offers.next_offers("a", 0.0)
    assert sorted(shown) == list(range(3 * WINDOW_PIECES_MIN))


def test_unreachable_peer_is_retried_with_backoff() -> None:
    contacts = Contacts(["a"], [])
    now = 0.0
    for factor in (1, 2, 4, 8):
        assert contacts.take_due(now) == ["a"]
        assert contacts.take_due(now) == []
        contacts.record_failure("a", "no route", now)
        now += factor * FIRST_PAUSE_SECONDS
        assert contacts.take_due(now - 0.01) == []
    assert contacts.problems() == "a: no route"
    assert contacts.take_due(now) == ["a"]
    contacts.ban("a", "it lies")
    contacts.record_failure("a", "it lies", now)
    assert contacts.take_due(now + 1000) == []
    assert contacts.is_exhausted


def test_failed_peer_is_retried_at_once_when_it_connects() -> None:
    contacts = Contacts([], ["late", "bad"])
    assert contacts.take_due(0.0) == ["late", "bad"]
    contacts.ban("bad", "it sent wrong bytes")
    for node in ("late", "bad"):
        contacts.record_failure(node, "it is not there", 0.0)
    assert contacts.take_due(0.1) == []
    for node in ("late", "late", "bad"):
        contacts.add(node)
    assert contacts.take_due(0.1) == ["late"]
    contacts.add("late")
    assert contacts.take_due(100.0) == [], "the peer is already connected"


def test_number_of_links_is_limited() -> None:
    contacts = Contacts(["a"], [f"n{number}" for number in range(1000)])
    assert len(contacts.take_due(0.0)) == 1 + OTHER_LINKS_MAX
    contacts.record_failure("n0", "gone", 0.0)
    assert contacts.take_due(0.1) == [f"n{OTHER_LINKS_MAX}"]


@pytest.mark.parametrize("rate", [0.1, 3.0, 500.0])
def test_token_bucket_keeps_the_rate(rate: float) -> None:
    bucket, taken = TokenBucket(rate, 0.0), 0
    for step in range(1000):
        available = bucket.available(step / 10)
        assert available is not None
        bucket.take(available)
        taken += available
    assert 0.97 * 99.9 * rate <= taken <= 99.9 * rate + 1


def test_urgent_traffic_goes_first_without_starving_the_rest() -> None:
    gate = PriorityGate()
    boot, prefetch = priority_rank(Priority.BOOT), priority_rank(Priority.PREFETCH)
    assert gate.delay_seconds(prefetch, 5.0, 5.0) == 0
    gate.record_send(boot, 5.0)
    assert gate.delay_seconds(boot, 5.0, 5.0) == 0
    assert gate.delay_seconds(prefetch, 5.0, 5.0) == pytest.approx(QUIET_SECONDS)
    gate.record_send(URGENT, 5.9)
    assert gate.delay_seconds(boot, 5.9, 5.9) == pytest.approx(QUIET_SECONDS)
    assert gate.delay_seconds(prefetch, 5.0, 5.0 + DELAY_SECONDS_MAX) == 0


def test_unused_tokens_are_refunded() -> None:
    bucket = TokenBucket(10.0, 0.0)
    bucket.take(3)
    assert bucket.available(0.0) == 0
    bucket.refund(2.9)
    assert bucket.available(0.0) == 0, "a tenth of a piece is still owed"
    assert bucket.available(0.02) == 1


def test_all_requests_to_a_silent_peer_are_reassigned_together() -> None:
    planner = RequestPlanner((1 << 20) - 1)
    for node in ("frozen", "well"):
        planner.join(node, 0.0)
        planner.record_offer(node, (1 << 20) - 1)
    owed = planner.next_requests("frozen", 0.0)
    for at in range(18):  # the healthy peer supplies the rest in 3.6 s
        piece = planner.next_requests("well", at * 0.2)[:1] or [
            next(iter(planner.neighbours["well"].requested_at))
        ]
        planner.record_arrival("well", piece[0], at * 0.2 + 0.1)
    assert planner.missing == sum(1 << piece for piece in owed)
    assert planner.next_requests("well", 3.8) == [], "the pieces are not overdue yet"
    assert sorted(
        planner.next_requests("well", FIRST_PIECE_SECONDS + 0.1, retry_overdue=True)
    ) == sorted(owed)
    assert planner.next_requests("frozen", FIRST_PIECE_SECONDS + 0.1) == []
    assert planner.record_arrival("well", owed[0], 5.5) == ["frozen"]
    assert planner.stalled_since("frozen") == 0.0


def test_silent_peer_does_not_slow_down_the_offers_to_others() -> None:
    offers = SuperSeeder(1000)
    for node in ("frozen", "well"):
        offers.join(node, 0.0)
    offers.next_offers("frozen", 0.0)
    got, now = 0, 0.0
    while now < 20.0:
        got |= piece_set(offers.next_offers("well", now), 1000)
        now += 0.1
        offers.record_received("well", got, now)
    assert got.bit_count() > 500
