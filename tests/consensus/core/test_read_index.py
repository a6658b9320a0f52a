"""Reads whose quorum is this node, or becomes smaller."""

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
from tests.consensus.core.nodes import leader_alone, leader_of, reads_in, work


def test_a_read_passes_where_both_halves_are_the_leader_alone() -> None:
    node, storage = leader_alone()
    add = ConfChange(
        ConfChangeTransition.JOINT_EXPLICIT, (ConfChangeSingle(ConfChangeOp.ADD_LEARNER, 2),)
    )
    index = node.propose_conf_change(add)
    work(node, storage)
    assert node.status().conf_state.voters_outgoing == (1,)
    node.read_index(b"r")
    assert reads_in(work(node, storage)) == [ReadState(index, b"r")]


def test_a_read_passes_once_a_change_leaves_a_quorum_that_has_answered() -> None:
    node, storage = leader_of(1, 2)
    node.step(Message(MessageKind.APP_RESP, 1, 2, node.term, index=2))
    work(node, storage)
    node.read_index(b"r")
    remove = ConfChange(changes=(ConfChangeSingle(ConfChangeOp.REMOVE, 2),))
    index = node.propose_conf_change(remove)
    assert not reads_in(work(node, storage))
    node.step(Message(MessageKind.APP_RESP, 1, 2, node.term, index=index))
    assert reads_in(work(node, storage)) == [ReadState(2, b"r")]
