"""`RawNode` behaviour that the scenarios do not cover."""

from __future__ import annotations

import msgspec
import pytest

from blixard.consensus.core.errors import InvalidMessage, ProposalDropped
from blixard.consensus.core.messages import (
    ConfChange,
    ConfChangeOp,
    ConfChangeSingle,
    ConfChangeTransition,
    ConfState,
    Entry,
    EntryKind,
    Message,
    MessageKind,
    Role,
    Snapshot,
    SnapshotMeta,
    encode_conf_change,
)
from blixard.consensus.core.node import RawNode
from blixard.consensus.core.ready import Ready
from blixard.model.errors import BlixardError, Code
from tests.consensus.core.nodes import (
    config,
    drain,
    drain_and_apply,
    leader_of_three,
    single_leader,
    storage_of,
)


@pytest.mark.parametrize(
    ("changed", "field"),
    [
        ({"id": 0}, "id"),
        ({"heartbeat_tick": 10}, "heartbeat_tick"),
        ({"heartbeat_tick": 0}, "heartbeat_tick"),
        ({"max_inflight_messages": 0}, "max_inflight_messages"),
        ({"max_uncommitted_size": 0}, "max_uncommitted_size"),
    ],
)
def test_invalid_config_is_rejected(changed: dict[str, object], field: str) -> None:
    with pytest.raises(BlixardError) as caught:
        RawNode(config(**changed), storage_of(1))
    assert (caught.value.code, caught.value.field) == (Code.INVALID_ARGUMENT, field)


def test_propose_many_makes_one_batch_and_one_message_per_follower() -> None:
    node, storage = leader_of_three()
    node.step(Message(MessageKind.APP_RESP, 1, 2, 1, index=2))
    drain(node, storage)
    first = node.propose_many([b"a", b"b", b"c"])
    assert first == 3
    ready = node.ready()
    assert [entry.index for entry in ready.entries] == [3, 4, 5]
    (message,) = [m for m in ready.messages if m.to == 2]
    assert message.entries == ready.entries


def test_nodes_that_need_the_same_entries_share_them() -> None:
    node, storage = leader_of_three()
    for other in (2, 3):
        node.step(Message(MessageKind.APP_RESP, 1, other, 1, index=2))
    drain(node, storage)
    node.propose_many([b"a", b"b"])
    to_two, to_three = [m for m in node.ready().messages if m.entries]
    assert to_two.entries is to_three.entries


@pytest.mark.parametrize("reject", [False, True])
def test_response_beyond_the_last_index_is_rejected(reject: bool) -> None:
    node, storage = leader_of_three()
    with pytest.raises(InvalidMessage, match=r"entry 3 in term 1, but the leader's log ends at 2"):
        node.step(Message(MessageKind.APP_RESP, 1, 2, node.term, index=3, reject=reject))
    assert node.status().progress[2].match == 0
    node.propose(b"a")
    node.step(Message(MessageKind.APP_RESP, 1, 2, node.term, index=3))
    drain_and_apply(node, storage)
    assert node.basic_status().hard_state.commit == 3


def test_empty_proposal_is_rejected() -> None:
    node, _ = single_leader()
    with pytest.raises(InvalidMessage):
        node.propose_many([])
    with pytest.raises(InvalidMessage):
        node.step(Message(MessageKind.PROP))


def test_proposal_over_the_limit_is_dropped_without_side_effects() -> None:
    node, storage = leader_of_three(max_uncommitted_size=10)
    node.propose(b"123456")
    with pytest.raises(ProposalDropped) as caught:
        node.propose_many([b"12345", b"1"])
    assert caught.value.code is Code.RESOURCE_EXHAUSTED
    assert node.propose(b"1234") == 4
    drain(node, storage)
    node.step(Message(MessageKind.APP_RESP, 1, 2, 1, index=4))
    drain(node, storage)
    assert node.propose_many([b"123456789", b"0"]) == 5


def test_ready_and_advance_must_alternate() -> None:
    node, storage = single_leader()
    node.propose(b"a")
    ready = node.ready()
    assert not node.has_ready()
    with pytest.raises(AssertionError):
        node.ready()
    node.propose(b"b")
    with pytest.raises(AssertionError):
        node.advance(Ready())
    storage.append(ready.entries)
    node.advance(ready)
    assert [entry.data for entry in node.ready().entries] == [b"b"]


def test_removing_all_voters_is_rejected() -> None:
    node, storage = single_leader()
    remove = ConfChange(changes=(ConfChangeSingle(ConfChangeOp.REMOVE, 1),))
    node.propose_conf_change(remove)
    drain(node, storage)
    with pytest.raises(BlixardError, match="removed all voters"):
        node.apply_conf_change(remove)
    assert node.status().conf_state == ConfState(voters=(1,))


def test_invalid_conf_changes_are_rejected_or_emptied() -> None:
    node, _ = single_leader()
    broken = Message(MessageKind.PROP, entries=(Entry(0, 0, EntryKind.CONF_CHANGE_V2, b"\xc1"),))
    with pytest.raises(BlixardError, match=r"entry\.data"):
        node.step(broken)
    two = ConfChange(
        changes=(
            ConfChangeSingle(ConfChangeOp.ADD_VOTER, 2),
            ConfChangeSingle(ConfChangeOp.ADD_VOTER, 3),
        )
    )
    index = node.propose_conf_change(two, EntryKind.CONF_CHANGE)
    assert node.ready().entries[-1] == Entry(1, index)


def test_joint_configuration_is_left_after_a_transfer_is_aborted() -> None:
    node, storage = leader_of_three()
    for other in (2, 3):
        node.step(Message(MessageKind.APP_RESP, 1, other, node.term, index=2))
    drain_and_apply(node, storage)
    enter = ConfChange(
        ConfChangeTransition.JOINT_IMPLICIT, (ConfChangeSingle(ConfChangeOp.REMOVE, 3),)
    )
    index = node.propose_conf_change(enter)
    node.transfer_leader(3)
    for other in (2, 3):
        node.step(Message(MessageKind.APP_RESP, 1, other, node.term, index=index))
    drain_and_apply(node, storage)
    assert node.status().conf_state.auto_leave
    assert node.basic_status().last_index == index
    for _ in range(10):
        node.step(Message(MessageKind.HEARTBEAT_RESP, 1, 2, node.term))
        node.tick()
    assert node.role is Role.LEADER
    drain_and_apply(node, storage)
    (leave,) = storage.entries(index + 1, index + 2, 1)
    assert leave == Entry(node.term, index + 1, EntryKind.CONF_CHANGE_V2)


def test_election_timeout_is_randomized_for_each_election() -> None:
    offsets = iter([0, 4, 9, 2])
    node = RawNode(config(random=lambda n: next(offsets), pre_vote=False), storage_of(1, 2, 3))
    for term, more in enumerate((0, 4, 9), start=1):
        for _ in range(10 + more - 1):
            node.tick()
        assert node.term == term - 1
        node.tick()
        assert (node.term, node.role) == (term, Role.CANDIDATE)


def test_status_has_progress_only_on_the_leader() -> None:
    node, _ = leader_of_three()
    status = node.status()
    assert sorted(status.progress) == [1, 2, 3]
    assert status.progress[1].match == 2
    node.step(Message(MessageKind.HEARTBEAT, 1, 2, 9))
    assert node.status().progress == {}


def test_messages_round_trip_through_msgpack() -> None:
    entry = Entry(2, 3, EntryKind.CONF_CHANGE_V2, encode_conf_change(ConfChange()))
    snapshot = Snapshot(SnapshotMeta(3, 2, ConfState(voters=(1, 2**64 - 1))), b"s")
    for kind in MessageKind:
        sent = Message(kind, 1, 2**64 - 1, 5, 6, 7, (entry,), 8, snapshot, True, 9, b"c", 10, 11)
        data = msgspec.msgpack.encode(sent)
        assert msgspec.msgpack.decode(data, type=Message) == sent
    # A message from an older node has fewer fields.
    short = msgspec.msgpack.encode([1, 1, 2, 5])
    assert msgspec.msgpack.decode(short, type=Message) == Message(MessageKind.APP, 1, 2, 5)


def test_responsive_flag_persists_across_quorum_checks() -> None:
    node, storage = leader_of_three(check_quorum=True)
    term = node.basic_status().hard_state.term
    timeout = config().election_tick

    def responsive() -> list[bool]:
        return [node.status().progress[other].responsive for other in (2, 3)]

    assert responsive() == [False, False], "no follower has responded yet"
    for _ in range(3):
        node.step(Message(MessageKind.HEARTBEAT_RESP, 1, 2, term))
        for _ in range(timeout):
            node.tick()
            drain(node, storage)
            assert responsive() == [True, False]
    for _ in range(timeout):
        node.tick()
        drain(node, storage)
    assert node.role is not Role.LEADER
