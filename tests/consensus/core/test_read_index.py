"""Reads when the leader is the only voter, or when the quorum shrinks."""

from __future__ import annotations

from blixard.consensus.core.messages import (
    ConfChange,
    ConfChangeOp,
    ConfChangeSingle,
    ConfChangeTransition,
    Message,
    MessageKind,
    ReadState,
)
from tests.consensus.core.nodes import drain_and_apply, leader_of, reads_in, single_leader


def test_read_succeeds_when_both_joint_halves_contain_only_the_leader() -> None:
    node, storage = single_leader()
    add = ConfChange(
        ConfChangeTransition.JOINT_EXPLICIT, (ConfChangeSingle(ConfChangeOp.ADD_LEARNER, 2),)
    )
    index = node.propose_conf_change(add)
    drain_and_apply(node, storage)
    assert node.status().conf_state.voters_outgoing == (1,)
    node.read_index(b"r")
    assert reads_in(drain_and_apply(node, storage)) == [ReadState(index, b"r")]


def test_pending_read_succeeds_once_a_conf_change_shrinks_the_quorum() -> None:
    node, storage = leader_of(1, 2)
    node.step(Message(MessageKind.APP_RESP, 1, 2, node.term, index=2))
    drain_and_apply(node, storage)
    node.read_index(b"r")
    remove = ConfChange(changes=(ConfChangeSingle(ConfChangeOp.REMOVE, 2),))
    index = node.propose_conf_change(remove)
    assert not reads_in(drain_and_apply(node, storage))
    node.step(Message(MessageKind.APP_RESP, 1, 2, node.term, index=index))
    assert reads_in(drain_and_apply(node, storage)) == [ReadState(2, b"r")]
