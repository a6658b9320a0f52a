"""News of one key comes two ways, by answers and by a watch, and so not always in its order."""

from __future__ import annotations

import asyncio

from blixard.consensus.etcd.layout import CommandBatch, pack
from blixard.consensus.etcd.messages import Item
from blixard.consensus.etcd.options import Options
from blixard.consensus.etcd.outbox import Outbox
from blixard.consensus.etcd.session import AppenderTerm

KEY = b"/offers/b"


def found(revision: int, number: int, *payloads: bytes) -> Item:
    return Item(KEY, pack(CommandBatch("b", number, payloads)), revision, 1, 0)


def test_the_appender_keeps_a_parcel_that_came_before_the_answer_about_the_last_one() -> None:
    office = AppenderTerm(elected=1)
    office.record_offer(found(5, 1, b"one"))
    office.record_offer(found(7, 2, b"two"))
    office.mark_appended(KEY, 6)
    assert office.offers == {KEY: (7, CommandBatch("b", 2, (b"two",)))}


def test_the_appender_does_not_take_a_parcel_for_new_that_it_has_taken() -> None:
    office = AppenderTerm(elected=1)
    office.mark_appended(KEY, 6)
    office.record_offer(found(5, 1, b"one"))
    assert office.offers == {}


async def test_a_node_does_not_believe_that_a_taken_parcel_still_lies_there() -> None:
    woken = asyncio.Event()
    outbox = Outbox("b", Options(), woken.set)
    first, second = outbox.put(b"one"), None
    assert outbox.current_batch() == CommandBatch("b", 1, (b"one",))
    outbox.resolve(1, ["done"], 6)
    assert await first == "done"
    second = outbox.put(b"two")
    outbox.sync_offer([found(5, 1, b"one")])  # asked before the log told of it
    outbox.mark_offered(5)
    assert not outbox.offered
    assert outbox.current_batch() == CommandBatch("b", 2, (b"two",))
    assert outbox.revision == 6
    assert not second.done()
