"""`cluster leave` takes effect regardless of how the daemon stops afterwards."""

from __future__ import annotations

from pathlib import Path

import pytest

from blixard.daemon.joining import staging
from blixard.daemon.peers.connections import PeerConnections
from blixard.model.errors import BlixardError
from tests.support.clusters.seed_node import seed_node
from tests.support.programs.daemon import scratch_directory


async def test_the_member_listener_works_after_the_engine_has_stopped(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The listener's background tasks run until it is closed, which is after the engine."""
    close, answers = PeerConnections.close, []

    async def probe_and_close(listener: PeerConnections) -> None:
        try:
            with pytest.raises(BlixardError):
                _ = listener._node.engine.identity
            listener.admission()
            answers.append((listener._any_peer_host(), listener.is_voter()))
        finally:
            await close(listener)

    monkeypatch.setattr(PeerConnections, "close", probe_and_close)
    with scratch_directory() as root:
        async with seed_node(root):
            pass
    assert answers == [(None, True)]


def test_an_acknowledged_leave_survives_a_crash_before_the_daemon_has_stopped(
    tmp_path: Path,
) -> None:
    for part in ("raft", "pki", "vms"):
        (tmp_path / part).mkdir()
    staging.stage_single_node(tmp_path, old_cluster_id="old-cluster")
    assert staging.complete(tmp_path)
    assert [path.name for path in tmp_path.iterdir()] == ["vms"]
    assert not staging.complete(tmp_path)
