"""What a node asks of whom, and what a whole copy shows to whom."""

from __future__ import annotations

import random

import pytest

from blixard.images.swarm.allowance import Allowance
from blixard.images.swarm.contacts import FIRST_PAUSE_SECONDS, MOST_OTHERS, Contacts
from blixard.images.swarm.offers import LEAST_AHEAD, Offers
from blixard.images.swarm.pieces import lowest, set_of
from blixard.images.swarm.planner import FIRST_SECONDS, Planner
from blixard.images.swarm.precedence import (
    MOST_SECONDS,
    QUIET_SECONDS,
    URGENT,
    Precedence,
    rank_of,
)
from blixard.images.swarm.rarity import Rarity
from blixard.model.transfer import Priority


@pytest.mark.parametrize("seed", range(5))
def test_rarity_counts(seed: int) -> None:
    draw = random.Random(seed)
    rarity, sets = Rarity(), [draw.getrandbits(100) for _ in range(20)]
    for one in sets:
        rarity.add(one)
    for one in sets[:7]:
        rarity.remove(one)
    counts = [sum(one >> piece & 1 for one in sets[7:]) for piece in range(100)]
    among = draw.getrandbits(100) | 1
    least = min(counts[piece] for piece in range(100) if among >> piece & 1)
    expected = set_of((p for p in range(100) if among >> p & 1 and counts[p] == least), 100)
    assert rarity.rarest(among) == expected


def test_numbers_that_no_piece_has_are_left_out() -> None:
    assert set_of([0, 9, 10, -1, 10**12], 10) == 1 | 1 << 9


def test_the_rarest_is_asked_for_first_and_once() -> None:
    planner = Planner((1 << 8) - 1)
    planner.join("a", 0.0)
    planner.join("b", 0.0)
    planner.offered("a", 0b1111)
    planner.offered("b", 0b0111)
    assert planner.ask("a", 0.0)[0] == 3
    asked = planner.ask("b", 0.0)
    assert asked
    assert not set(asked) & set(planner.neighbours["a"].asked)


def test_the_first_piece_comes_alone_where_it_tells_of_the_wire() -> None:
    planner = Planner(0b1111, probes=True)
    planner.join("a", 0.0)
    planner.offered("a", 0b1111)
    (first,) = planner.ask("a", 0.0)
    assert planner.ask("a", 1.0) == []
    planner.arrived("a", first, 1.0)
    assert len(planner.ask("a", 1.0)) == 2


def test_a_piece_that_takes_too_long_is_asked_of_another() -> None:
    planner = Planner(0b1)
    for node in ("a", "b"):
        planner.join(node, 0.0)
        planner.offered(node, 0b1)
    assert planner.ask("a", 0.0) == [0]
    assert planner.ask("b", 0.1, again=True) == []
    assert planner.ask("b", 60.0, again=True) == [0]
    assert planner.silent_since("a") == 0.0
    assert planner.arrived("b", 0, 60.1) == ["a"], "who need not send it any more"
    assert planner.missing == 0


def test_what_was_asked_of_who_is_gone_is_asked_of_others() -> None:
    planner = Planner(0b11)
    for node in ("a", "b"):
        planner.join(node, 0.0)
        planner.offered(node, 0b11)
    assert sorted(planner.ask("a", 0.0)) == [0, 1]
    assert planner.ask("b", 0.0) == []
    planner.leave("a")
    assert sorted(planner.ask("b", 0.0)) == [0, 1]


def test_each_piece_is_shown_to_one_node() -> None:
    offers = Offers(100)
    offers.join("a", 0.0)
    offers.join("b", 0.0)
    first, second = offers.show("a", 0.0), offers.show("b", 0.0)
    assert len(first) == len(second) == LEAST_AHEAD
    assert not set(first) & set(second)
    offers.leave("a")
    assert lowest(set_of(first, 100)) in shown_after(offers, "b", second)


def shown_after(offers: Offers, node: str, got: list[int]) -> list[int]:
    offers.got(node, set_of(got, 100), 1.0)
    return offers.show(node, 1.0)


def test_what_is_late_goes_last_and_not_at_all_once_it_is_relayed() -> None:
    offers = Offers(16)
    for node in ("slow", "other", "third"):
        offers.join(node, 0.0)
    (relayed, *late), others = offers.show("slow", 0.0), offers.show("other", 0.0)
    for node in ("other", "third"):
        offers.got(node, set_of([relayed, *others], 16), 0.5)
    fresh = offers.show("other", 10.0)
    assert not {*fresh} & {*late}
    for node in ("other", "third"):
        offers.got(node, set_of([*fresh, *late[1:]], 16), 10.0)
    *rest, last = offers.show("third", 10.0)
    assert {*rest} == {*range(16)} - {relayed, *late, *others, *fresh}
    assert last == late[0]


def test_what_a_node_has_that_never_relayed_anything_is_shown_first() -> None:
    offers = Offers(16)
    for node in ("silent", "other"):
        offers.join(node, 0.0)
    kept = offers.show("silent", 0.0)
    assert offers.show("other", 10.0)[: len(kept)] == kept


def test_a_neighbour_that_has_much_to_give_is_not_asked_for_each_piece() -> None:
    planner = Planner((1 << 1000) - 1)
    planner.join("a", 0.0)
    planner.offered("a", planner.missing)
    now, asks = 0.0, 0
    while planner.missing.bit_count() > 100:
        if not planner.is_supplied("a"):
            asks += bool(planner.ask("a", now))
        now += 0.01
        planner.arrived("a", next(iter(planner.neighbours["a"].asked)), now)
    assert asks < 150
    planner.ask("a", now)
    assert planner.is_supplied("a")


def test_copies_begin_with_other_pieces() -> None:
    shown = []
    for place in range(3):
        offers = Offers(100)
        offers.join("a", 0.0, place=place, places=3)
        shown += offers.show("a", 0.0)
    assert sorted(shown) == list(range(3 * LEAST_AHEAD))


def test_who_cannot_be_reached_is_tried_later_each_time() -> None:
    contacts = Contacts(["a"], [])
    now = 0.0
    for factor in (1, 2, 4, 8):
        assert contacts.due(now) == ["a"]
        assert contacts.due(now) == []
        contacts.lost("a", "no route", now)
        now += factor * FIRST_PAUSE_SECONDS
        assert contacts.due(now - 0.01) == []
    assert contacts.problems() == "a: no route"
    assert contacts.due(now) == ["a"]
    contacts.ban("a", "it lies")
    contacts.lost("a", "it lies", now)
    assert contacts.due(now + 1000) == []
    assert contacts.are_exhausted


def test_who_was_not_there_is_tried_at_once_when_it_comes() -> None:
    contacts = Contacts([], ["late", "bad"])
    assert contacts.due(0.0) == ["late", "bad"]
    contacts.ban("bad", "it sent wrong bytes")
    for node in ("late", "bad"):
        contacts.lost(node, "it is not there", 0.0)
    assert contacts.due(0.1) == []
    for node in ("late", "late", "bad"):
        contacts.add(node)
    assert contacts.due(0.1) == ["late"]
    contacts.add("late")
    assert contacts.due(100.0) == [], "there is a link to it"


def test_there_are_links_to_a_few_nodes_only() -> None:
    contacts = Contacts(["a"], [f"n{number}" for number in range(1000)])
    assert len(contacts.due(0.0)) == 1 + MOST_OTHERS
    contacts.lost("n0", "gone", 0.0)
    assert contacts.due(0.1) == [f"n{MOST_OTHERS}"]


@pytest.mark.parametrize("rate", [0.1, 3.0, 500.0])
def test_a_rate_is_kept(rate: float) -> None:
    allowance, taken = Allowance(rate, 0.0), 0
    for step in range(1000):
        available = allowance.available(step / 10)
        assert available is not None
        allowance.take(available)
        taken += available
    assert 0.97 * 99.9 * rate <= taken <= 99.9 * rate + 1


def test_what_is_urgent_goes_first_and_starves_nobody() -> None:
    precedence = Precedence()
    boot, prefetch = rank_of(Priority.BOOT), rank_of(Priority.PREFETCH)
    assert precedence.pause(prefetch, 5.0, 5.0) == 0
    precedence.sends(boot, 5.0)
    assert precedence.pause(boot, 5.0, 5.0) == 0
    assert precedence.pause(prefetch, 5.0, 5.0) == pytest.approx(QUIET_SECONDS)
    precedence.sends(URGENT, 5.9)
    assert precedence.pause(boot, 5.9, 5.9) == pytest.approx(QUIET_SECONDS)
    assert precedence.pause(prefetch, 5.0, 5.0 + MOST_SECONDS) == 0


def test_far_neighbours_are_left_to_whose_turn_it_is() -> None:
    planner = Planner(0b11, own=0b01)
    planner.join("far", 0.0, is_far=True)
    planner.offered("far", 0b11)
    assert planner.ask("far", 0.0) == [0]
    assert planner.ask("far", 1.0) == []
    assert planner.ask("far", 10.0) == [1], "nobody near brings it"


def test_what_came_in_fewer_bytes_is_given_back() -> None:
    allowance = Allowance(10.0, 0.0)
    allowance.take(3)
    assert allowance.available(0.0) == 0
    allowance.give_back(2.9)
    assert allowance.available(0.0) == 0, "a tenth of a piece is not paid for yet"
    assert allowance.available(0.02) == 1


def test_what_a_silent_neighbour_owes_is_asked_of_others_all_at_once() -> None:
    planner = Planner((1 << 20) - 1)
    for node in ("frozen", "well"):
        planner.join(node, 0.0)
        planner.offered(node, (1 << 20) - 1)
    owed = planner.ask("frozen", 0.0)
    for at in range(18):  # the other one gives all else, in 3.6 s
        piece = planner.ask("well", at * 0.2)[:1] or [next(iter(planner.neighbours["well"].asked))]
        planner.arrived("well", piece[0], at * 0.2 + 0.1)
    assert planner.missing == sum(1 << piece for piece in owed)
    assert planner.ask("well", 3.8) == [], "it may still come"
    assert sorted(planner.ask("well", FIRST_SECONDS + 0.1, again=True)) == sorted(owed)
    assert planner.ask("frozen", FIRST_SECONDS + 0.1) == []
    assert planner.arrived("well", owed[0], 5.5) == ["frozen"]
    assert planner.silent_since("frozen") == 0.0


def test_nobody_is_held_up_to_relay_to_who_is_silent() -> None:
    offers = Offers(1000)
    for node in ("frozen", "well"):
        offers.join(node, 0.0)
    offers.show("frozen", 0.0)
    got, now = 0, 0.0
    while now < 20.0:
        got |= set_of(offers.show("well", now), 1000)
        now += 0.1
        offers.got("well", got, now)
    assert got.bit_count() > 500
