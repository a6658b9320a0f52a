"""What need not wait for the Ready under way, and what is taken back of it."""

from __future__ import annotations

from blixard.consensus.core.messages import (
    ConfChange,
    ConfChangeOp,
    ConfChangeSingle,
    Message,
    MessageKind,
)
from tests.consensus.core.nodes import drain, leader_alone, leader_of_three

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


def test_an_answer_about_the_log_waits() -> None:
    node, _ = leader_of_three()
    node.propose(b"a")
    node.ready()
    node.step(Message(MessageKind.APP, 1, 2, 9, log_term=1, index=2))
    assert node.early_messages() == []


def test_what_is_agreed_on_meanwhile_is_given_up_to_a_change_of_the_members() -> None:
    node, storage = leader_of_three()
    node.step(Message(MessageKind.APP_RESP, 1, 2, 1, index=2))
    drain(node, storage)
    node.propose_many([b"a", b"b"])
    node.propose_conf_change(ADD)
    drain_one = node.ready()
    storage.append(drain_one.entries)
    node.advance(drain_one)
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


def test_the_only_member_takes_back_what_it_cannot_store() -> None:
    node, storage = leader_alone(max_uncommitted_size=10)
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


def test_what_others_may_have_is_not_taken_back() -> None:
    node, _ = leader_of_three()
    node.propose(b"a")
    assert node.withdraw(node.ready()) is None
