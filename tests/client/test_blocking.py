"""The blocking client mirrors the asynchronous client, works from any thread and cleans up."""

from __future__ import annotations

import asyncio
import inspect
import threading

import pytest

from blixard.client.aio import AsyncClient
from blixard.client.blocking import Client
from blixard.model.errors import BlixardError, Code
from blixard.model.vm import Power, VmSpec, WaitCondition
from tests.client.conftest import QUICK
from tests.support.api_node import BOOT_LOG, ApiNode


def public(cls: type) -> set[str]:
    return {name for name, _ in inspect.getmembers(cls, callable) if not name.startswith("_")}


def test_both_clients_have_the_same_methods_and_parameters() -> None:
    assert public(Client) == public(AsyncClient)
    for name in public(Client) - {"close"}:
        blocking, asynchronous = getattr(Client, name), getattr(AsyncClient, name)
        assert inspect.signature(blocking) == inspect.signature(asynchronous), name
        assert blocking.__doc__ == asynchronous.__doc__


async def test_script_can_create_a_vm_and_read_its_console(socket: str, cluster: ApiNode) -> None:
    await cluster.add_image("tiny")

    def script() -> tuple[list[str], bytes]:
        with Client(socket, retry=QUICK) as client:
            client.create_vm(VmSpec(name="web1", image="tiny:1"), power=Power.RUNNING)
            client.wait_vm("web1", [WaitCondition.RUNNING])
            names = [vm.spec.name for vm in client.list_vms()]
            return names, b"".join(client.console("web1"))

    assert await asyncio.to_thread(script) == (["web1"], BOOT_LOG)


async def test_errors_reach_the_script(socket: str) -> None:
    def script() -> None:
        with Client(socket, retry=QUICK) as client:
            client.vm("web1")

    with pytest.raises(BlixardError) as caught:
        await asyncio.to_thread(script)
    assert caught.value.code is Code.NOT_FOUND


async def test_errors_of_a_stream_reach_the_script(socket: str) -> None:
    def script() -> bytes:
        with Client(socket, retry=QUICK) as client:
            return b"".join(client.console("web1"))

    with pytest.raises(BlixardError, match="no VM web1"):
        await asyncio.to_thread(script)


async def test_leaving_a_stream_cancels_it(socket: str, cluster: ApiNode) -> None:
    await cluster.add_image("tiny")
    first: list[bytes] = []
    seen = threading.Event()

    def script() -> None:
        with Client(socket, retry=QUICK) as client:
            client.create_vm(VmSpec(name="web1", image="tiny:1"), power=Power.RUNNING)
            client.wait_vm("web1", [WaitCondition.RUNNING])
            chunks = client.console("web1", follow=True)
            first.append(next(chunks))
            chunks.close()
            seen.wait(30)  # the client stays open: closing it would cancel the stream too

    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(asyncio.to_thread(script))
        await asyncio.wait_for(cluster.cancelled.wait(), 60)
        seen.set()
    assert first == [BOOT_LOG]


def test_closed_client_rejects_calls_and_leaves_no_thread() -> None:
    earlier = set(threading.enumerate())  # another test's fixture can have an open client
    client = Client("unix:///nowhere.sock")
    assert "blixard-client" in {thread.name for thread in set(threading.enumerate()) - earlier}
    client.close()
    assert "blixard-client" not in {thread.name for thread in set(threading.enumerate()) - earlier}
    with pytest.raises(RuntimeError, match="closed"):
        client.health()


def test_the_environment_is_read(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("BLIXARD_ENDPOINT", "ftp://demo1")
    with pytest.raises(BlixardError, match="ftp"):
        Client.from_environment()
