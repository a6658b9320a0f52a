"""Creating the Raft log of a new node, and refusing a log written by version 0.2.0."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

import pytest

from blixard.config import settings as s
from blixard.consensus.raft.no_network import NoNetwork
from blixard.consensus.storage.log import Log
from blixard.consensus.storage.raft.bootstrap import create_for_join
from blixard.consensus.storage.raft.layout import IDENTITY
from blixard.consensus.storage.raft.store import RaftStore
from blixard.daemon.cluster.bootstrap import MEMBER_ID_MAX, new_identity, open_log
from blixard.daemon.node import Node
from blixard.model.errors import BlixardError, Code


def new_node(root: Path) -> Node:
    return Node(s.Settings(node=s.Node(name="n1", data_dir=str(root))), NoNetwork())


def write_pre_raft_log(root: Path) -> Path:
    with closing(Log.open(root / "raft" / "log")) as log:
        log.append([b"a command"])
    (segment,) = (root / "raft" / "log").iterdir()
    return segment


async def test_log_of_0_2_is_refused_and_left_unchanged(tmp_path: Path) -> None:
    segment = write_pre_raft_log(tmp_path)
    content, directory = segment.read_bytes(), tmp_path / "raft"
    remedy = r"install Blixard 0\.19\.0, start blixardd once"
    with pytest.raises(BlixardError, match=remedy):
        await new_node(tmp_path).open()
    with pytest.raises(BlixardError, match=remedy):
        RaftStore.open(directory)
    with pytest.raises(BlixardError, match=remedy):
        create_for_join(directory, new_identity())
    assert segment.read_bytes() == content
    assert not (directory / IDENTITY).exists()


def test_leftovers_of_a_converted_log_are_ignored(tmp_path: Path) -> None:
    with closing(open_log(tmp_path)) as store:
        identity = store.identity
    write_pre_raft_log(tmp_path)
    with closing(open_log(tmp_path)) as store:
        assert store.identity == identity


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
