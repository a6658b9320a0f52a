"""The state that a node recovers from storage at startup."""

from __future__ import annotations

import pytest

from blixard.consensus.core.messages import (
    ConfChange,
    ConfChangeOp,
    ConfChangeSingle,
    Entry,
    EntryKind,
    HardState,
    Role,
    encode_conf_change,
)
from blixard.consensus.core.node import RawNode
from blixard.model.errors import BlixardError
from tests.consensus.core.nodes import config, drain, drain_and_apply, storage_of


def test_storage_that_lacks_committed_entries_is_rejected() -> None:
    storage = storage_of(1)
    storage.set_hard_state(HardState(3, 1, 7))
    with pytest.raises(BlixardError, match="ends at 1, but the commit index is 7"):
        RawNode(config(), storage)
    with pytest.raises(BlixardError, match="the applied index is 4"):
        RawNode(config(applied=4), storage_of(1))


def test_applied_entries_count_as_committed_after_a_crash() -> None:
    storage = storage_of(1)
    storage.append([Entry(1, 2), Entry(1, 3)])
    storage.set_hard_state(HardState(1, 1, 1))
    node = RawNode(config(applied=3), storage)
    assert node.basic_status().hard_state == HardState(1, 1, 3)


def test_conf_change_followed_by_another_counts_as_committed_after_a_crash() -> None:
    def recovered(**changed: object) -> RawNode:
        return RawNode(config(pre_vote=False, **changed), storage)

    storage = storage_of(1, 2, 3)
    replace = ConfChange(
        changes=(
            ConfChangeSingle(ConfChangeOp.REMOVE, 1),
            ConfChangeSingle(ConfChangeOp.REMOVE, 2),
            ConfChangeSingle(ConfChangeOp.ADD_VOTER, 4),
            ConfChangeSingle(ConfChangeOp.ADD_VOTER, 5),
        )
    )
    kind = EntryKind.CONF_CHANGE_V2
    storage.append([Entry(1, 2), Entry(1, 3, kind, encode_conf_change(replace)), Entry(1, 4)])
    # The torn write lost the commit index.
    storage.set_hard_state(HardState(1, 0, 1))
    assert recovered().basic_status().hard_state.commit == 1
    storage.append([Entry(1, 5, kind), Entry(1, 6)])
    assert recovered(disable_conf_change_validation=True).basic_status().hard_state.commit == 1
    node = recovered()
    assert node.basic_status().hard_state.commit == 3
    # Voters 1, 2 and 3 must not elect a leader: the final configuration is 3, 4 and 5.
    node.campaign()
    assert node.role is Role.FOLLOWER
    drain_and_apply(node, storage)
    assert node.status().conf_state.voters_outgoing == (1, 2, 3)
    node.campaign()
    assert {message.to for message in node.ready().messages} == {2, 3, 4, 5}


def test_replay_after_a_start_is_split_into_batches() -> None:
    storage = storage_of(1)
    storage.append([Entry(1, index, data=bytes(1 << 20)) for index in range(2, 12)])
    storage.set_hard_state(HardState(1, 0, 11))
    done = drain(RawNode(config(), storage), storage)
    assert [len(ready.committed_entries) for ready in done] == [3, 3, 3, 1]
