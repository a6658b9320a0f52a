"""Creating the Raft log of a new node, and converting a log written by version 0.2.0."""

from __future__ import annotations

import base64
from pathlib import Path

import pytest

from blixard.config import settings as s
from blixard.consensus.raft.no_network import NoNetwork
from blixard.consensus.storage.snapshot import Snapshot
from blixard.daemon.cluster.bootstrap import MEMBER_ID_MAX
from blixard.daemon.node import Node
from blixard.model.errors import BlixardError, Code
from blixard.state import codec
from blixard.state.machine import StateMachine
from tests.support.raft.legacy_log import write_log, write_snapshot

HISTORY = Path(__file__).parents[2] / "state" / "recorded-history-2.txt"
COMMANDS = [base64.b64decode(line.split()[1]) for line in HISTORY.read_text().splitlines()[:-1]]


def new_node(root: Path) -> Node:
    return Node(s.Settings(node=s.Node(name="n1", data_dir=str(root))), NoNetwork())


@pytest.fixture
def legacy_state(tmp_path: Path) -> StateMachine:
    """Write a log in the 0.2.0 format, and return the state that the log produces."""
    machine = StateMachine()
    write_log(tmp_path / "raft", COMMANDS)
    for index, command in enumerate(COMMANDS, 1):
        machine.apply(index, command)
    return machine


@pytest.mark.parametrize("with_snapshot", [False, True])
async def test_log_of_0_2_becomes_the_log_of_a_single_node_cluster(
    tmp_path: Path, legacy_state: StateMachine, with_snapshot: bool
) -> None:
    if with_snapshot:
        half = StateMachine()
        for index, command in enumerate(COMMANDS[:100], 1):
            half.apply(index, command)
        snapshot = Snapshot(100, codec.encode(half.state))
        write_snapshot(tmp_path / "raft", snapshot)
    identities = set()
    for _ in range(2):
        current = new_node(tmp_path)
        await current.open()
        await current.wait_for_state()
        assert codec.digest(current.state) == codec.digest(legacy_state.state)
        identity = current.engine.identity
        identities.add(identity.node_id)
        assert identity.cluster_id == legacy_state.state.cluster_id
        assert current.consensus.members() == ("n1",)
        await current.close()
    assert len(identities) == 1


async def test_new_node_bootstraps_a_cluster_and_gets_a_member_id(tmp_path: Path) -> None:
    current = new_node(tmp_path)
    await current.open()
    await current.wait_for_state()
    assert current.state.cluster_id == current.engine.identity.cluster_id != ""
    assert 1 <= current.engine.identity.node_id <= MEMBER_ID_MAX
    await current.close()


async def test_a_node_with_certificates_and_no_log_does_not_start(tmp_path: Path) -> None:
    (tmp_path / "pki").mkdir()
    with pytest.raises(BlixardError, match="certificates but no Raft log") as refused:
        await new_node(tmp_path).open()
    assert refused.value.code is Code.FAILED_PRECONDITION
    assert "do not put an older copy in its place" in refused.value.message
    assert not (tmp_path / "raft").exists()
