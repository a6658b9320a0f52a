"""Dedicated connections for calls that can block on a guest, through a proxy to libvirtd."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

libvirt = pytest.importorskip("libvirt")

from blixard.hypervisor.libvirt.connection.dedicated import DedicatedPool  # noqa: E402
from blixard.model.errors import BlixardError, Code  # noqa: E402
from tests.hypervisor.libvirt.proxy import LIBVIRT_SOCKET, Proxy  # noqa: E402

pytestmark = [
    pytest.mark.libvirt,
    pytest.mark.skipif(not Path(LIBVIRT_SOCKET).exists(), reason="libvirtd does not run here"),
]


@pytest.fixture
async def proxy(tmp_path: Path) -> AsyncIterator[Proxy]:
    proxy = Proxy(tmp_path / "sock")
    await proxy.start()
    yield proxy
    proxy.flowing.set()
    await proxy.stop()


@pytest.fixture
def pool(proxy: Proxy) -> DedicatedPool:
    pool = DedicatedPool(proxy.uri, "libvirt-test", 3, timeout_seconds=60)
    pool.open()
    return pool


def count_domains(connect: Any) -> bool:
    return bool(connect.numOfDomains() >= 0)


async def test_each_call_has_its_own_connection_up_to_the_limit(pool: DedicatedPool, proxy: Proxy):
    barrier = threading.Barrier(3)
    active, peak, lock = 0, 0, threading.Lock()

    def work(connect: Any) -> bool:
        nonlocal active, peak
        with lock:
            active += 1
            peak = max(peak, active)
        barrier.wait(60)
        with lock:
            active -= 1
        return count_domains(connect)

    async with asyncio.TaskGroup() as group:
        calls = [group.create_task(pool.call("work", work)) for _ in range(9)]
    assert all(call.result() for call in calls)
    assert (peak, proxy.connection_count) == (3, 9)
    pool.close()


async def test_timed_out_call_is_unavailable(pool: DedicatedPool, proxy: Proxy):
    proxy.flowing.clear()
    with pytest.raises(BlixardError, match=r"did not ask it within 0\.5 s") as caught:
        await pool.call("ask it", count_domains, timeout_seconds=0.5)
    assert caught.value.code is Code.UNAVAILABLE
    proxy.flowing.set()
    assert await pool.call("ask it", count_domains)
    pool.close()


async def test_next_call_reconnects_after_libvirtd_was_down(pool: DedicatedPool, proxy: Proxy):
    await proxy.stop()
    with pytest.raises(BlixardError) as caught:
        await pool.call("ask", count_domains)
    assert caught.value.code is Code.UNAVAILABLE
    await proxy.start()
    assert await pool.call("ask", count_domains)
    pool.close()


async def test_errors_are_translated_and_calls_are_refused_after_close(pool: DedicatedPool):
    with pytest.raises(BlixardError) as caught:
        await pool.call("find it", lambda connect: connect.lookupByName("bxtest-none"))
    assert caught.value.code is Code.NOT_FOUND
    pool.close()
    pool.close()
    with pytest.raises(BlixardError, match="not connected") as caught:
        await pool.call("ask", count_domains)
    assert caught.value.code is Code.UNAVAILABLE
