"""Three Raft cores on real stores in one process, without a driver or a network."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path

import pytest

from blixard.consensus.core.messages import (
    ConfChange,
    ConfChangeOp,
    ConfChangeSingle,
    ConfState,
    Entry,
    EntryKind,
    HardState,
    SnapshotMeta,
    encode_conf_change,
)
from blixard.consensus.storage.raft.bootstrap import create_for_bootstrap, write_initial_files
from blixard.consensus.storage.raft.store import RaftStore
from tests.consensus.storage.raft.cluster import Cluster, identity_of

VOTERS = ConfState(voters=(1, 2, 3))


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    for number in VOTERS.voters:
        create_for_bootstrap(tmp_path / str(number), identity_of(number), VOTERS, [b"[]"])
    made = Cluster(tmp_path, VOTERS.voters)
    yield made
    made.close()


def proposed(state: list[str]) -> list[str]:
    """The applied commands without their indexes and without empty entries of elections."""
    return [text for text in (line.partition(":")[2] for line in state) if text]


def test_a_cluster_survives_the_restart_of_each_member(cluster: Cluster) -> None:
    expected = []
    for number in range(30):
        expected += [f"{number}a", f"{number}b"]
        cluster.propose(*expected[-2:])
        if number % 7 == 3:
            member = cluster.members[1 + number % 3]
            term = member.raw.basic_status().hard_state.term
            member.store.close()
            member.start()
            assert member.raw.basic_status().hard_state.term == term
            if member.applied > 2:
                member.snapshot_and_compact()
    assert proposed(cluster.agree()) == expected


def test_a_member_that_needs_compacted_entries_gets_the_snapshot(cluster: Cluster) -> None:
    cluster.propose("first")
    leader = cluster.elect()
    behind = next(member for member in cluster.members.values() if member is not leader)
    cluster.cut_off = {behind.id}
    expected = ["first"]
    for number in range(40):
        expected.append(f"while cut off {number}")
        cluster.propose(expected[-1])
    leader = cluster.elect()
    leader.snapshot_and_compact()
    assert leader.store.first_index() > behind.store.last_index() + 1
    cluster.cut_off = set()
    assert proposed(cluster.agree()) == expected
    assert behind.store.newest_snapshot is not None
    assert behind.store.first_index() == behind.store.newest_snapshot.meta.index + 1
    behind.store.close()
    behind.start()
    cluster.propose("last")
    assert proposed(cluster.agree()) == [*expected, "last"]


def test_a_deposed_leaders_entries_are_replaced(cluster: Cluster) -> None:
    cluster.propose("agreed")
    old = cluster.elect()
    cluster.cut_off = {old.id}
    old.raw.propose_many([b"lost"] * 5)
    cluster.settle()
    lost_at = old.store.last_index()
    cluster.propose("new", "newer")
    cluster.cut_off = set()
    assert proposed(cluster.agree()) == ["agreed", "new", "newer"]
    assert old.store.last_index() <= lost_at + 2
    old.store.close()
    old.start()
    cluster.tick()
    found = old.store.entries(old.store.first_index(), old.store.last_index() + 1, 1 << 20)
    assert b"lost" not in [entry.data for entry in found]


def bootstrapped(directory: Path) -> list[str]:
    """Bootstrap a single-node cluster and return its state."""
    create_for_bootstrap(directory, identity_of(1), ConfState(voters=(1,)), [b'["from the start"]'])
    return ["from the start"]


def converted(directory: Path) -> list[str]:
    """Write the log into which a release converted 0.2.0's log without a snapshot."""
    directory.mkdir()
    first = SnapshotMeta(conf_state=ConfState(voters=(1,)))
    write_initial_files(directory, identity_of(1), first, (b"",), HardState(1, 1, 0))
    add = ConfChange(changes=(ConfChangeSingle(ConfChangeOp.ADD_VOTER, 1),))
    entries = [
        Entry(1, 1, EntryKind.NORMAL, b"old"),
        Entry(1, 2, EntryKind.NORMAL, b"older"),
        Entry(1, 3, EntryKind.CONF_CHANGE_V2, encode_conf_change(add)),
    ]
    with closing(RaftStore.open(directory)) as store:
        store.save(HardState(1, 1, 3), entries, must_sync=True)
    return ["1:old", "2:older"]


@pytest.mark.parametrize("make", [bootstrapped, converted])
def test_joining_member_learns_of_the_initial_voter(
    tmp_path: Path, make: Callable[[Path], list[str]]
) -> None:
    """Otherwise the new member would consider itself the only voter and elect itself."""
    expected = make(tmp_path / "1")
    cluster = Cluster(tmp_path, (1,))
    cluster.propose("before")
    joined = cluster.join(2)
    cluster.propose("after")
    state = cluster.agree()
    assert state[: len(expected)] == expected
    assert proposed(state)[-2:] == ["before", "after"]
    both = ConfState(voters=(1, 2))
    assert joined.conf_state == joined.raw.status().conf_state == both
    cluster.cut_off = {1, 2}
    for _ in range(100):
        cluster.tick()
    assert not joined.leads
    joined.store.close()
    joined.start()
    joined.work()
    assert joined.raw.status().conf_state == both
    cluster.close()
