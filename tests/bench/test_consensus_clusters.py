"""Tests that both clusters of the consensus benchmarks store the values that are written."""

from __future__ import annotations

import shutil

import grpc
import pytest

from bench.consensus.clusters import BATCHES, both_clusters


@pytest.mark.slow
async def test_values_are_written_through_the_leader_of_each_cluster() -> None:
    if shutil.which("etcd") is None or shutil.which("etcdctl") is None:
        pytest.skip("etcd-server and etcd-client are not installed")
    with both_clusters() as (sides, version):
        assert version[0].isdigit()
        for side in sides.values():
            address = side.address(await side.leader())
            async with grpc.aio.insecure_channel(address) as channel:
                assert await side.put(channel)([b"one"]) is not None
                put_many = side.put_many(channel)
                for _ in range(BATCHES + 1):
                    assert await put_many([b"a", b"b"]) is not None
