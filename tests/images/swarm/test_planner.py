"""What a node asks of whom, and what a whole copy shows to whom."""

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
def test_rarity_counts(seed: int) -> None:
    draw = random.Random(seed)
    rarity, sets = RarityCounter(), [draw.getrandbits(100) for _ in range(20)]
    for one in sets:
        rarity.add(one)
    for one in sets[:7]:
        rarity.remove(one)
    counts = [sum(one >> piece & 1 for one in sets[7:]) for piece in range(100)]
    among = draw.getrandbits(100) | 1
    least = min(counts[piece] for piece in range(100) if among >> piece & 1)
    expected = piece_set((p for p in range(100) if among >> p & 1 and counts[p] == least), 100)
    assert rarity.rarest(among) == expected


def test_numbers_that_no_piece_has_are_left_out() -> None:
    assert piece_set([0, 9, 10, -1, 10**12], 10) == 1 | 1 << 9


def test_the_rarest_is_asked_for_first_and_once() -> None:
    planner = RequestPlanner((1 << 8) - 1)
    planner.join("a", 0.0)
    planner.join("b", 0.0)
    planner.record_offer("a", 0b1111)
    planner.record_offer("b", 0b0111)
    assert planner.next_requests("a", 0.0)[0] == 3
    asked = planner.next_requests("b", 0.0)
    assert asked
    assert not set(asked) & set(planner.neighbours["a"].requested_at)


def test_the_first_piece_comes_alone_where_it_tells_of_the_wire() -> None:
    planner = RequestPlanner(0b1111, probe_first=True)
    planner.join("a", 0.0)
    planner.record_offer("a", 0b1111)
    (first,) = planner.next_requests("a", 0.0)
    assert planner.next_requests("a", 1.0) == []
    planner.record_arrival("a", first, 1.0)
    assert len(planner.next_requests("a", 1.0)) == 2


def test_a_piece_that_takes_too_long_is_asked_of_another() -> None:
    planner = RequestPlanner(0b1)
    for node in ("a", "b"):
        planner.join(node, 0.0)
        planner.record_offer(node, 0b1)
    assert planner.next_requests("a", 0.0) == [0]
    assert planner.next_requests("b", 0.1, retry_overdue=True) == []
    assert planner.next_requests("b", 60.0, retry_overdue=True) == [0]
    assert planner.stalled_since("a") == 0.0
    assert planner.record_arrival("b", 0, 60.1) == ["a"], "who need not send it any more"
    assert planner.missing == 0


def test_what_was_asked_of_who_is_gone_is_asked_of_others() -> None:
    planner = RequestPlanner(0b11)
    for node in ("a", "b"):
        planner.join(node, 0.0)
        planner.record_offer(node, 0b11)
    assert sorted(planner.next_requests("a", 0.0)) == [0, 1]
    assert planner.next_requests("b", 0.0) == []
    planner.leave("a")
    assert sorted(planner.next_requests("b", 0.0)) == [0, 1]


def test_each_piece_is_shown_to_one_node() -> None:
    offers = SuperSeeder(100)
    offers.join("a", 0.0)
    offers.join("b", 0.0)
    first, second = offers.next_offers("a", 0.0), offers.next_offers("b", 0.0)
    assert len(first) == len(second) == WINDOW_PIECES_MIN
    assert not set(first) & set(second)
    offers.leave("a")
    assert first_piece(piece_set(first, 100)) in shown_after(offers, "b", second)


def shown_after(offers: SuperSeeder, node: str, got: list[int]) -> list[int]:
    offers.record_received(node, piece_set(got, 100), 1.0)
    return offers.next_offers(node, 1.0)


def test_what_is_late_goes_last_and_not_at_all_once_it_is_relayed() -> None:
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


def test_what_a_node_has_that_never_relayed_anything_is_shown_first() -> None:
    offers = SuperSeeder(16)
    for node in ("silent", "other"):
        offers.join(node, 0.0)
    kept = offers.next_offers("silent", 0.0)
    assert offers.next_offers("other", 10.0)[: len(kept)] == kept


def test_a_neighbour_that_has_much_to_give_is_not_asked_for_each_piece() -> None:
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


def test_copies_begin_with_other_pieces() -> None:
    shown = []
    for place in range(3):
        offers = SuperSeeder(100)
        offers.join("a", 0.0, holder_index=place, holder_count=3)
        shown += offers.next_offers("a", 0.0)
    assert sorted(shown) == list(range(3 * WINDOW_PIECES_MIN))


def test_who_cannot_be_reached_is_tried_later_each_time() -> None:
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


def test_who_was_not_there_is_tried_at_once_when_it_comes() -> None:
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
    assert contacts.take_due(100.0) == [], "there is a link to it"


def test_there_are_links_to_a_few_nodes_only() -> None:
    contacts = Contacts(["a"], [f"n{number}" for number in range(1000)])
    assert len(contacts.take_due(0.0)) == 1 + OTHER_LINKS_MAX
    contacts.record_failure("n0", "gone", 0.0)
    assert contacts.take_due(0.1) == [f"n{OTHER_LINKS_MAX}"]


@pytest.mark.parametrize("rate", [0.1, 3.0, 500.0])
def test_a_rate_is_kept(rate: float) -> None:
    allowance, taken = TokenBucket(rate, 0.0), 0
    for step in range(1000):
        available = allowance.available(step / 10)
        assert available is not None
        allowance.take(available)
        taken += available
    assert 0.97 * 99.9 * rate <= taken <= 99.9 * rate + 1


def test_what_is_urgent_goes_first_and_starves_nobody() -> None:
    precedence = PriorityGate()
    boot, prefetch = priority_rank(Priority.BOOT), priority_rank(Priority.PREFETCH)
    assert precedence.delay_seconds(prefetch, 5.0, 5.0) == 0
    precedence.record_send(boot, 5.0)
    assert precedence.delay_seconds(boot, 5.0, 5.0) == 0
    assert precedence.delay_seconds(prefetch, 5.0, 5.0) == pytest.approx(QUIET_SECONDS)
    precedence.record_send(URGENT, 5.9)
    assert precedence.delay_seconds(boot, 5.9, 5.9) == pytest.approx(QUIET_SECONDS)
    assert precedence.delay_seconds(prefetch, 5.0, 5.0 + DELAY_SECONDS_MAX) == 0


def test_far_neighbours_are_left_to_whose_turn_it_is() -> None:
    planner = RequestPlanner(0b11, own_share=0b01)
    planner.join("far", 0.0, is_distant=True)
    planner.record_offer("far", 0b11)
    assert planner.next_requests("far", 0.0) == [0]
    assert planner.next_requests("far", 1.0) == []
    assert planner.next_requests("far", 10.0) == [1], "nobody near brings it"


def test_what_came_in_fewer_bytes_is_given_back() -> None:
    allowance = TokenBucket(10.0, 0.0)
    allowance.take(3)
    assert allowance.available(0.0) == 0
    allowance.refund(2.9)
    assert allowance.available(0.0) == 0, "a tenth of a piece is not paid for yet"
    assert allowance.available(0.02) == 1


def test_what_a_silent_neighbour_owes_is_asked_of_others_all_at_once() -> None:
    planner = RequestPlanner((1 << 20) - 1)
    for node in ("frozen", "well"):
        planner.join(node, 0.0)
        planner.record_offer(node, (1 << 20) - 1)
    owed = planner.next_requests("frozen", 0.0)
    for at in range(18):  # the other one gives all else, in 3.6 s
        piece = planner.next_requests("well", at * 0.2)[:1] or [
            next(iter(planner.neighbours["well"].requested_at))
        ]
        planner.record_arrival("well", piece[0], at * 0.2 + 0.1)
    assert planner.missing == sum(1 << piece for piece in owed)
    assert planner.next_requests("well", 3.8) == [], "it may still come"
    assert sorted(
        planner.next_requests("well", FIRST_PIECE_SECONDS + 0.1, retry_overdue=True)
    ) == sorted(owed)
    assert planner.next_requests("frozen", FIRST_PIECE_SECONDS + 0.1) == []
    assert planner.record_arrival("well", owed[0], 5.5) == ["frozen"]
    assert planner.stalled_since("frozen") == 0.0


def test_nobody_is_held_up_to_relay_to_who_is_silent() -> None:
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
