"""Three cores over three stores, in one process: what a driver does, without its wires."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from blixard.consensus.core.messages import ConfState
from blixard.consensus.storage.log import Log
from blixard.consensus.storage.raft.bootstrap import create_for_bootstrap
from blixard.consensus.storage.raft.upgrade import upgrade_single_node
from blixard.consensus.storage.snapshot import Snapshot
from tests.consensus.storage.raft.cluster import Cluster, identity_of
from tests.support.raft.legacy_log import write_snapshot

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
    wanted = []
    for number in range(30):
        wanted += [f"{number}a", f"{number}b"]
        cluster.propose(*wanted[-2:])
        if number % 7 == 3:
            member = cluster.members[1 + number % 3]
            term = member.raw.basic_status().hard_state.term
            member.store.close()
            member.start()
            assert member.raw.basic_status().hard_state.term == term
            if member.applied > 2:
                member.snapshot_and_compact()
    assert proposed(cluster.agree()) == wanted


def test_a_member_that_needs_compacted_entries_gets_the_snapshot(cluster: Cluster) -> None:
    cluster.propose("first")
    leader = cluster.elect()
    behind = next(member for member in cluster.members.values() if member is not leader)
    cluster.cut_off = {behind.id}
    wanted = ["first"]
    for number in range(40):
        wanted.append(f"while cut off {number}")
        cluster.propose(wanted[-1])
    leader = cluster.elect()
    leader.snapshot_and_compact()
    assert leader.store.first_index() > behind.store.last_index() + 1
    cluster.cut_off = set()
    assert proposed(cluster.agree()) == wanted
    assert behind.store.newest_snapshot is not None
    assert behind.store.first_index() == behind.store.newest_snapshot.meta.index + 1
    behind.store.close()
    behind.start()
    cluster.propose("last")
    assert proposed(cluster.agree()) == [*wanted, "last"]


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


def founded(directory: Path) -> list[str]:
    """A new cluster of one; what its state holds."""
    create_for_bootstrap(directory, identity_of(1), ConfState(voters=(1,)), [b'["from the start"]'])
    return ["from the start"]


def taken_over(directory: Path) -> list[str]:
    """A cluster of one out of the single-node engine's log, which has no snapshot."""
    log = Log.open(directory / "log")
    log.append([b"old", b"older"])
    log.close()
    upgrade_single_node(directory, identity_of(1))
    return ["1:old", "2:older"]


def taken_over_with_a_snapshot(directory: Path) -> list[str]:
    wanted = ["1:old", "2:older"]
    log = Log.open(directory / "log")
    log.append([b"old", b"older"])
    log.close()
    old = Snapshot(2, json.dumps(wanted).encode())
    write_snapshot(directory, old)
    upgrade_single_node(directory, identity_of(1))
    return wanted


@pytest.mark.parametrize("make", [founded, taken_over, taken_over_with_a_snapshot])
def test_who_joins_a_cluster_of_one_learns_of_its_founder(
    tmp_path: Path, make: Callable[[Path], list[str]]
) -> None:
    """Else it would be the only voter that it knows, and lead a cluster of its own."""
    wanted = make(tmp_path / "1")
    cluster = Cluster(tmp_path, (1,))
    cluster.propose("before")
    joined = cluster.join(2)
    cluster.propose("after")
    state = cluster.agree()
    assert state[: len(wanted)] == wanted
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
