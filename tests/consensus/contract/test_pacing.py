"""Paced requests give way to the log's messages. `tests/aiokit/test_pacing.py` tests the effect."""

from __future__ import annotations

from unittest.mock import patch

import pytest

from blixard.aiokit.pacing import current_pacer
from tests.consensus.contract.clusters import Cluster


@pytest.mark.parametrize("cluster", ["raft", "etcd"], indirect=True)
async def test_each_replicated_entry_prolongs_the_pause_of_requests(cluster: Cluster) -> None:
    pacer = current_pacer()
    async with cluster.running() as members:
        for proposer in members:
            with patch.object(pacer, "give_way", wraps=pacer.give_way) as give_way:
                await proposer.engine.propose(b"entry")
                for member in members:
                    await member.engine.read_index()
            assert give_way.called
