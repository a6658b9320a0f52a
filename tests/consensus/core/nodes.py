"""Helpers that drive a single Raft core without a cluster."""

from __future__ import annotations

from collections.abc import Iterable

from blixard.consensus.core.config import Config
from blixard.consensus.core.messages import (
    ConfState,
    EntryKind,
    Message,
    MessageKind,
    ReadState,
    Role,
    Snapshot,
    SnapshotMeta,
    decode_conf_change,
)
from blixard.consensus.core.node import RawNode
from blixard.consensus.core.ready import Ready
from tests.support.raft.log_storage import MemoryStorage


def storage_of(*voters: int) -> MemoryStorage:
    return MemoryStorage(Snapshot(SnapshotMeta(1, 1, ConfState(voters=voters))))


def config(**changed: object) -> Config:
    values: dict[str, object] = {"id": 1, "random": lambda n: 0, "applied": 1, **changed}
    return Config(**values)  # type: ignore[arg-type]


def drain(node: RawNode, storage: MemoryStorage) -> list[Ready]:
    """Process every Ready. Messages are dropped."""
    done = []
    while node.has_ready():
        ready = node.ready()
        if ready.hard_state is not None:
            storage.set_hard_state(ready.hard_state)
        storage.append(ready.entries)
        node.advance(ready)
        done.append(ready)
    return done


def single_leader(**changed: object) -> tuple[RawNode, MemoryStorage]:
    storage = storage_of(1)
    node = RawNode(config(**changed), storage)
    node.campaign()
    drain(node, storage)
    return node, storage


def leader_of_three(**changed: object) -> tuple[RawNode, MemoryStorage]:
    return leader_of(1, 2, 3, **changed)


def leader_of(*voters: int, **changed: object) -> tuple[RawNode, MemoryStorage]:
    """Return node 1, elected with the vote of node 2."""
    storage = storage_of(*voters)
    node = RawNode(config(pre_vote=False, **changed), storage)
    node.campaign()
    drain(node, storage)
    term = node.basic_status().hard_state.term
    node.step(Message(MessageKind.VOTE_RESP, 1, 2, term))
    drain(node, storage)
    assert node.role is Role.LEADER
    return node, storage


def drain_and_apply(node: RawNode, storage: MemoryStorage) -> list[Ready]:
    """Like `drain`, but also apply configuration changes."""
    done = []
    while node.has_ready():
        ready = node.ready()
        storage.append(ready.entries)
        for entry in ready.committed_entries:
            if entry.kind is not EntryKind.NORMAL:
                node.apply_conf_change(decode_conf_change(entry.data))
        node.advance(ready)
        done.append(ready)
    return done


def reads_in(done: Iterable[Ready]) -> list[ReadState]:
    return [read for ready in done for read in ready.read_states]
