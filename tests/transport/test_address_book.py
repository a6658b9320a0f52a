"""Where a member is looked for, as the table and the member itself say different things."""

from __future__ import annotations

from blixard.transport.address_book import AddressBook

OLD, NEW, NEWER = "192.0.2.1:7002", "[2001:db8::1]:7002", "192.0.2.3:7002"


def test_a_member_is_looked_for_where_it_says() -> None:
    table = {1: OLD}
    book = AddressBook(lambda member: table.get(member, ""))
    assert (book.find(1), book.find(2)) == (OLD, "")
    book.record_announced(1, NEW)
    book.record_announced(2, NEW)
    assert (book.find(1), book.find(2)) == (NEW, NEW)
    table[1] = NEW
    assert book.find(1) == NEW
    table[1] = NEWER
    assert book.find(1) == NEWER, "it has moved again, and told the table"
    book.record_announced(1, "")
    assert book.find(1) == NEWER
    book.forget(1)
    assert book.find(1) == NEWER


def test_a_member_that_was_met_elsewhere_is_a_stray_until_the_table_knows() -> None:
    table, told = {1: OLD}, []
    book = AddressBook(lambda member: table.get(member, ""))
    book.on_unregistered = lambda: told.append(book.unregistered_addresses())
    book.record_reached(1, OLD)
    book.record_announced(1, NEW)
    assert book.unregistered_addresses() == {}, "it says so, but nobody was there yet"
    book.record_reached(1, NEW)
    assert told == [{1: NEW}]
    table[1] = NEWER
    assert book.unregistered_addresses() == {}, "it has said something newer"
    book.record_reached(1, NEWER)
    assert (book.unregistered_addresses(), len(told)) == ({}, 1)


def test_where_nobody_is_the_other_address_is_tried() -> None:
    book = AddressBook(lambda member: OLD)
    book.record_unreachable(1, OLD)
    assert book.find(1) == OLD, "there is no other one"
    book.record_announced(1, NEW)
    book.record_unreachable(1, OLD)
    assert book.find(1) == NEW, "an attempt that began before"
    book.record_unreachable(1, NEW)
    assert book.find(1) == OLD
    book.record_unreachable(1, OLD)
    assert book.find(1) == NEW
