"""Concurrent probes of one storage pool."""

from __future__ import annotations

import asyncio
import threading
from functools import partial
from pathlib import Path

import pytest

from blixard.hypervisor.host import pools as pool_files
from blixard.hypervisor.host.layout import Layout, root_of
from blixard.hypervisor.storage.drivers import StorageDrivers
from blixard.model.errors import BlixardError
from blixard.model.pool import PoolRecord, PoolSpec
from blixard.reconcile.pools.access import PoolAccess
from blixard.state.cluster import ClusterState


async def test_a_probe_does_not_reuse_a_result_from_before_an_unmount(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    mount_point = tmp_path / "fast"
    mount_point.mkdir()
    spec = PoolSpec(name="fast", path=str(mount_point), plain_directory=True)
    pool = PoolRecord(spec=spec, id="0" * 16)
    pool_files.attach(spec, root_of(pool, "n1"), "n1", "token", may_create=True, images="")
    measure, measured, may_return = pool_files.measure, threading.Event(), threading.Event()

    def measure_slowly(root: Path, node: str, token: str, *, shared: bool) -> tuple[int, int]:
        sizes = measure(root, node, token, shared=shared)
        measured.set()
        may_return.wait()
        return sizes

    monkeypatch.setattr(pool_files, "measure", measure_slowly)
    access = PoolAccess(
        "n1", Layout(tmp_path), ClusterState, partial(asyncio.sleep, 0, 0), StorageDrivers()
    )
    earlier = asyncio.get_running_loop().create_task(access.probe(pool, "token"))
    await asyncio.to_thread(measured.wait)
    mount_point.rename(tmp_path / "unmounted")
    asyncio.get_running_loop().call_soon(may_return.set)
    with pytest.raises(BlixardError, match="mount the file system again"):
        await access.probe(pool, "token")
    await earlier
