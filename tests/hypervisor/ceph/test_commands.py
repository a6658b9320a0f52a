"""Ceph's programs, run against a real Ceph."""

from __future__ import annotations

import errno

import pytest

from blixard.hypervisor.ceph import commands
from blixard.hypervisor.ceph.commands import CephError
from blixard.hypervisor.ceph.connection import CephConnection

pytestmark = pytest.mark.long


async def query(connection: CephConnection, *queries: str) -> list[dict[str, object]]:
    return await commands.query_monitors(
        connection, queries, deadline_seconds=60, operation_seconds=15
    )


async def test_one_process_answers_several_queries(
    rbd_pool: CephConnection, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delattr(commands, "run_json")  # would start a process for each query
    status, usage = await query(rbd_pool, "status", "df detail")
    assert "fsid" in status
    assert "pools" in usage


async def test_a_failed_query_raises_its_own_error(rbd_pool: CephConnection) -> None:
    with pytest.raises(CephError) as raised:
        await query(rbd_pool, "status", "auth ls")
    assert raised.value.errno == errno.EACCES
