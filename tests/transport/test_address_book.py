"""Which address is used when the member table and the member's own announcement differ."""

from __future__ import annotations

from blixard.transport.address_book import AddressBook

OLD, NEW, NEWER = "192.0.2.1:7002", "[2001:db8::1]:7002", "192.0.2.3:7002"


def test_announced_address_is_used_until_the_table_changes() -> None:
    table = {1: OLD}
    book = AddressBook(lambda member: table.get(member, ""))
    assert (book.find(1), book.find(2)) == (OLD, "")
    book.record_announced(1, NEW)
    book.record_announced(2, NEW)
    assert (book.find(1), book.find(2)) == (NEW, NEW)
    table[1] = NEW
    assert book.find(1) == NEW
    table[1] = NEWER
    assert book.find(1) == NEWER, "a later change in the table takes precedence"
    book.record_announced(1, "")
    assert book.find(1) == NEWER
    book.forget(1)
    assert book.find(1) == NEWER


def test_reached_address_is_unregistered_until_the_table_has_it() -> None:
    table, reported = {1: OLD}, []
    book = AddressBook(lambda member: table.get(member, ""))
    book.on_unregistered = lambda: reported.append(book.unregistered_addresses())
    book.record_reached(1, OLD)
    book.record_announced(1, NEW)
    assert book.unregistered_addresses() == {}, "announced, but not reached yet"
    book.record_reached(1, NEW)
    assert reported == [{1: NEW}]
    table[1] = NEWER
    assert book.unregistered_addresses() == {}, "the table has a newer address"
    book.record_reached(1, NEWER)
    assert (book.unregistered_addresses(), len(reported)) == ({}, 1)


def test_other_address_is_tried_when_one_is_unreachable() -> None:
    book = AddressBook(lambda member: OLD)
    book.record_unreachable(1, OLD)
    assert book.find(1) == OLD, "no other address is known"
    book.record_announced(1, NEW)
    book.record_unreachable(1, OLD)
    assert book.find(1) == NEW, "the failure of an earlier attempt is ignored"
    book.record_unreachable(1, NEW)
    assert book.find(1) == OLD
    book.record_unreachable(1, OLD)
    assert book.find(1) == NEW
