"""Work that can proceed while a Ready is being stored, and withdrawal of a Ready."""

from __future__ import annotations

from blixard.consensus.core.messages import (
    ConfChange,
    ConfChangeOp,
    ConfChangeSingle,
    Message,
    MessageKind,
)
from tests.consensus.core.nodes import drain, leader_of_three, single_leader

ADD = ConfChange(changes=(ConfChangeSingle(ConfChangeOp.ADD_LEARNER, 4),))


def test_heartbeats_and_reads_do_not_wait_for_the_disk() -> None:
    node, storage = leader_of_three()
    node.step(Message(MessageKind.APP_RESP, 1, 2, 1, index=2))
    drain(node, storage)
    node.propose(b"a")
    ready = node.ready()
    node.tick()
    node.read_index(b"read")
    beats = [message for message in node.early_messages() if message.to == 2]
    assert {message.kind for message in beats} == {MessageKind.HEARTBEAT}
    assert node.early_messages() == []
    assert node.early_reads() == []
    node.step(Message(MessageKind.HEARTBEAT_RESP, 1, 2, 1, context=beats[-1].context))
    (read,) = node.early_reads()
    assert (read.context, read.index) == (b"read", 2)
    storage.append(ready.entries)
    node.advance(ready)


def test_append_response_waits_for_the_disk() -> None:
    node, _ = leader_of_three()
    node.propose(b"a")
    node.ready()
    node.step(Message(MessageKind.APP, 1, 2, 9, log_term=1, index=2))
    assert node.early_messages() == []


def test_early_entries_stop_at_a_configuration_change() -> None:
    node, storage = leader_of_three()
    node.step(Message(MessageKind.APP_RESP, 1, 2, 1, index=2))
    drain(node, storage)
    node.propose_many([b"a", b"b"])
    node.propose_conf_change(ADD)
    first_ready = node.ready()
    storage.append(first_ready.entries)
    node.advance(first_ready)
    node.propose(b"c")
    ready = node.ready()
    assert not ready.committed_entries
    assert node.early_entries() == ()
    node.step(Message(MessageKind.APP_RESP, 1, 2, 1, index=6))
    early = node.early_entries()
    assert [entry.data for entry in early] == [b"a", b"b"]
    node.applied_early(early)
    assert node.early_entries() == ()
    storage.append(ready.entries)
    node.advance(ready)
    assert [entry.index for entry in node.ready().committed_entries] == [5, 6]


def test_single_voter_withdraws_entries_that_it_cannot_store() -> None:
    node, storage = single_leader(max_uncommitted_size=10)
    node.propose(b"kept")
    drain(node, storage)
    node.propose_many([b"12345", b"67890"])
    rest = node.withdraw(node.ready())
    assert rest is not None
    assert (rest.entries, rest.must_sync) == ((), False)
    node.advance(rest)
    assert node.propose(b"1234567890") == 4
    drain(node, storage)
    assert [entry.data for entry in storage.entries(3, 5, 100)] == [b"kept", b"1234567890"]


def test_entries_that_may_be_replicated_are_not_withdrawn() -> None:
    node, _ = leader_of_three()
    node.propose(b"a")
    assert node.withdraw(node.ready()) is None
