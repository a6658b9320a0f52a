"""A node's log: made for a new one, taken over from 0.2.0, and never begun beside certificates."""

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


def node(root: Path) -> Node:
    return Node(s.Settings(node=s.Node(name="n1", data_dir=str(root))), NoNetwork())


@pytest.fixture
def old(tmp_path: Path) -> StateMachine:
    """The state that a log of 0.2.0, which is in place now, leads to."""
    machine = StateMachine()
    write_log(tmp_path / "raft", COMMANDS)
    for index, command in enumerate(COMMANDS, 1):
        machine.apply(index, command)
    return machine


@pytest.mark.parametrize("with_snapshot", [False, True])
async def test_a_log_of_0_2_goes_on_as_that_of_a_cluster_of_one(
    tmp_path: Path, old: StateMachine, with_snapshot: bool
) -> None:
    if with_snapshot:
        half = StateMachine()
        for index, command in enumerate(COMMANDS[:100], 1):
            half.apply(index, command)
        snapshot = Snapshot(100, codec.encode(half.state))
        write_snapshot(tmp_path / "raft", snapshot)
    identities = set()
    for _ in range(2):
        now = node(tmp_path)
        await now.open()
        await now.wait_for_state()
        assert codec.digest(now.state) == codec.digest(old.state)
        identity = now.engine.identity
        identities.add(identity.node_id)
        assert identity.cluster_id == old.state.cluster_id
        assert now.consensus.members() == ("n1",)
        await now.close()
    assert len(identities) == 1


async def test_a_new_node_founds_a_cluster_and_has_a_number(tmp_path: Path) -> None:
    now = node(tmp_path)
    await now.open()
    await now.wait_for_state()
    assert now.state.cluster_id == now.engine.identity.cluster_id != ""
    assert 1 <= now.engine.identity.node_id <= MEMBER_ID_MAX
    await now.close()


async def test_a_node_with_certificates_and_no_log_does_not_start(tmp_path: Path) -> None:
    (tmp_path / "pki").mkdir()
    with pytest.raises(BlixardError, match="its state is empty") as refused:
        await node(tmp_path).open()
    assert refused.value.code is Code.FAILED_PRECONDITION
    assert "do not put an older copy in its place" in refused.value.message
    assert not (tmp_path / "raft").exists()
