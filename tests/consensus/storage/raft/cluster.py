"""Raft cores on real stores, with synchronous message delivery."""

from __future__ import annotations

import json
import random
from pathlib import Path

from msgspec.msgpack import decode

from blixard.consensus.core.config import Config
from blixard.consensus.core.messages import (
    ConfChange,
    ConfChangeOp,
    ConfChangeSingle,
    EntryKind,
    Message,
    MessageKind,
    Role,
    SnapshotMeta,
    decode_conf_change,
)
from blixard.consensus.core.node import RawNode
from blixard.consensus.storage.raft.bootstrap import create_for_join
from blixard.consensus.storage.raft.identity import Identity
from blixard.consensus.storage.raft.options import StoreOptions
from blixard.consensus.storage.raft.snapshot_file import SnapshotRef
from blixard.consensus.storage.raft.snapshot_receiver import SnapshotOffer
from blixard.consensus.storage.raft.store import RaftStore

OPTIONS = StoreOptions(segment_bytes=3000, tail_bytes=600, recent_bytes=600)


def identity_of(number: int) -> Identity:
    return Identity(cluster_id="c", node_id=number, incarnation=1)


class Member:
    """A core, its store and its applied entries."""

    def __init__(self, root: Path, number: int, rng: random.Random) -> None:
        """Open the member's existing data directory."""
        self.id = number
        self._root = root / str(number)
        self._rng = rng
        self.start()

    def start(self) -> None:
        """Recover from the store, as after a restart."""
        self.store = RaftStore.open(self._root, options=OPTIONS)
        self.state: list[str] = []
        _, self.conf_state = self.store.initial_state()
        applied = self._restore()
        config = Config(id=self.id, random=self._rng.randrange, applied=applied)
        self.raw = RawNode(config, self.store)

    def _restore(self) -> int:
        newest = self.store.newest_snapshot
        if newest is None:
            return 0
        self.state = json.loads(b"".join(newest.read_data()))
        self.conf_state = newest.meta.conf_state
        return newest.meta.index

    def work(self) -> list[Message]:
        """Process every Ready and return the messages to send."""
        messages: list[Message] = []
        while self.raw.has_ready():
            ready = self.raw.ready()
            self.store.save(
                ready.hard_state,
                ready.entries,
                must_sync=ready.must_sync,
                snapshot=ready.snapshot,
            )
            if ready.snapshot is not None:
                self._restore()
            for entry in ready.committed_entries:
                if entry.kind is EntryKind.NORMAL:
                    self.state.append(f"{entry.index}:{entry.data.decode()}")
                else:
                    self.state.append(f"{entry.index}:")
                    change = decode_conf_change(entry.data)
                    self.conf_state = self.raw.apply_conf_change(change)
            messages += ready.messages
            self.raw.advance(ready)
        return messages

    @property
    def applied(self) -> int:
        return self.raw.basic_status().applied

    @property
    def leads(self) -> bool:
        return self.raw.basic_status().soft_state.role is Role.LEADER

    def snapshot_and_compact(self) -> None:
        """Take two snapshots, because the log is retained back to the older snapshot."""
        index = self.applied
        for at in (index - 1, index):
            state = self.state[: len(self.state) - (index - at)]
            meta = SnapshotMeta(at, self.store.term(at), self.conf_state)
            self.store.save_snapshot(meta, [json.dumps(state).encode()])
        self.store.compact(index)


class Cluster:
    """Members that exchange messages synchronously, unless they are in `cut_off`."""

    def __init__(self, root: Path, initial_members: tuple[int, ...]) -> None:
        """Open the members' existing data directories."""
        self._root, self._rng = root, random.Random(1)
        self.members = {number: Member(root, number, self._rng) for number in initial_members}
        self.cut_off: set[int] = set()

    def join(self, number: int) -> Member:
        """Make a member and add it as a voter."""
        create_for_join(self._root / str(number), identity_of(number))
        joined = self.members[number] = Member(self._root, number, self._rng)
        add = ConfChange(changes=(ConfChangeSingle(ConfChangeOp.ADD_VOTER, number),))
        self.elect().raw.propose_conf_change(add)
        self.settle()
        return joined

    def close(self) -> None:
        for member in self.members.values():
            member.store.close()

    def settle(self) -> None:
        """Deliver messages until none are left."""
        while messages := [m for member in self.members.values() for m in member.work()]:
            for message in messages:
                if not {message.to, message.sender} & self.cut_off:
                    self._deliver(message)

    def _deliver(self, message: Message) -> None:
        sender, receiver = self.members[message.sender], self.members[message.to]
        if message.kind is MessageKind.SNAP:
            self._send_snapshot(message, sender, receiver)
        receiver.raw.step(message)
        if message.kind is MessageKind.SNAP:
            sender.raw.report_snapshot(receiver.id, True)

    def _send_snapshot(self, message: Message, sender: Member, receiver: Member) -> None:
        assert message.snapshot is not None
        ref = decode(message.snapshot.data, type=SnapshotRef)
        source = sender.store.newest_snapshot
        assert source is not None
        assert source.ref == ref
        incoming = receiver.store.receive(SnapshotOffer(meta=message.snapshot.meta, ref=ref))
        for piece in source.read_raw(incoming.offset):
            incoming.write(incoming.offset, piece)
        incoming.finish()

    def tick(self) -> None:
        for member in self.members.values():
            member.raw.tick()
        self.settle()

    def elect(self) -> Member:
        """Tick until a connected member is the leader, and return it."""
        for _ in range(200):
            for member in self.members.values():
                if member.leads and member.id not in self.cut_off:
                    return member
            self.tick()
        raise AssertionError("no leader was elected")

    def propose(self, *data: str) -> None:
        self.elect().raw.propose_many([text.encode() for text in data])
        self.settle()

    def agree(self) -> list[str]:
        """Tick until all members have applied the same entries, and return those entries."""
        for _ in range(50):
            self.tick()
            states = [member.state for member in self.members.values()]
            if all(state == states[0] for state in states):
                return states[0]
        raise AssertionError(f"the states differ: {states}")
