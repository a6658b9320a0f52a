"""Updates of a key arrive both in responses and through a watch, so they can be reordered."""

from __future__ import annotations

import asyncio

from blixard.consensus.etcd.layout import CommandBatch, pack
from blixard.consensus.etcd.messages import Item
from blixard.consensus.etcd.options import Options
from blixard.consensus.etcd.outbox import Outbox
from blixard.consensus.etcd.session import AppenderTerm

KEY = b"/offers/b"


def offer_item(revision: int, number: int, *payloads: bytes) -> Item:
    return Item(KEY, pack(CommandBatch("b", number, payloads)), revision, 1, 0)


def test_appender_keeps_a_batch_that_overtakes_the_previous_response() -> None:
    term = AppenderTerm(elected=1)
    term.record_offer(offer_item(5, 1, b"one"))
    term.record_offer(offer_item(7, 2, b"two"))
    term.mark_appended(KEY, 6)
    assert term.offers == {KEY: (7, CommandBatch("b", 2, (b"two",)))}


def test_appender_ignores_a_batch_that_it_has_already_appended() -> None:
    term = AppenderTerm(elected=1)
    term.mark_appended(KEY, 6)
    term.record_offer(offer_item(5, 1, b"one"))
    assert term.offers == {}


async def test_outbox_ignores_a_stale_read_of_an_appended_batch() -> None:
    woken = asyncio.Event()
    outbox = Outbox("b", Options(), woken.set)
    first, second = outbox.put(b"one"), None
    assert outbox.current_batch() == CommandBatch("b", 1, (b"one",))
    outbox.resolve(1, ["done"], 6)
    assert await first == "done"
    second = outbox.put(b"two")
    outbox.update_from_offer_key([offer_item(5, 1, b"one")])  # read before the append was seen
    outbox.mark_offered(5)
    assert not outbox.offered
    assert outbox.current_batch() == CommandBatch("b", 2, (b"two",))
    assert outbox.revision == 6
    assert not second.done()
