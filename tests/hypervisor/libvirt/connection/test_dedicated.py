"""Calls that wait for a guest, over a relay to the real libvirtd."""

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
def apart(proxy: Proxy) -> DedicatedPool:
    apart = DedicatedPool(proxy.uri, "libvirt-test", 3, timeout_seconds=60)
    apart.open()
    return apart


def ask(connect: Any) -> bool:
    return bool(connect.numOfDomains() >= 0)


async def test_each_call_has_a_connection_and_they_are_as_many_as_allowed(
    apart: DedicatedPool, proxy: Proxy
):
    together = threading.Barrier(3)
    now, most, lock = 0, 0, threading.Lock()

    def work(connect: Any) -> bool:
        nonlocal now, most
        with lock:
            now += 1
            most = max(most, now)
        together.wait(60)
        with lock:
            now -= 1
        return ask(connect)

    async with asyncio.TaskGroup() as group:
        calls = [group.create_task(apart.call("work", work)) for _ in range(9)]
    assert all(call.result() for call in calls)
    assert (most, proxy.dialled) == (3, 9)
    apart.close()


async def test_a_call_that_is_not_answered_is_unavailable(apart: DedicatedPool, proxy: Proxy):
    proxy.flowing.clear()
    with pytest.raises(BlixardError, match=r"did not ask it within 0\.5 s") as caught:
        await apart.call("ask it", ask, timeout_seconds=0.5)
    assert caught.value.code is Code.UNAVAILABLE
    proxy.flowing.set()
    assert await apart.call("ask it", ask)
    apart.close()


async def test_a_libvirtd_that_is_away_is_asked_again_by_the_next_call(
    apart: DedicatedPool, proxy: Proxy
):
    await proxy.stop()
    with pytest.raises(BlixardError) as caught:
        await apart.call("ask", ask)
    assert caught.value.code is Code.UNAVAILABLE
    await proxy.start()
    assert await apart.call("ask", ask)
    apart.close()


async def test_errors_are_translated_and_nothing_is_asked_after_close(apart: DedicatedPool):
    with pytest.raises(BlixardError) as caught:
        await apart.call("find it", lambda connect: connect.lookupByName("bxtest-none"))
    assert caught.value.code is Code.NOT_FOUND
    apart.close()
    apart.close()
    with pytest.raises(BlixardError, match="not connected") as caught:
        await apart.call("ask", ask)
    assert caught.value.code is Code.UNAVAILABLE
