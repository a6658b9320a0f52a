"""Consoles, displays and guest programs during live migrations of fake guests."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing
from pathlib import Path
from typing import Any, cast

import pytest

from blixard.model import requests as r
from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.vm import Graphics
from blixard.schema.methods import method
from blixard.security.identity import local
from blixard.services.base.call import Call
from blixard.services.base.context import CallContext
from blixard.services.base.node_context import NodeContext
from blixard.services.guest import migrated_sessions
from blixard.services.guest.console import read_console
from blixard.services.guest.console_handoff import stream_across_migrations
from blixard.services.guest.console_session import ConsoleSessions
from blixard.services.guest.display_session import relay_display
from blixard.services.guest.migrated_sessions import migration_errors
from blixard.state.cluster import ClusterState
from tests.support.clusters.in_process_hosts import Host, Hosts
from tests.support.tasks import start_task

SECONDS = 60


class FakeNodeContext:
    """The part of `NodeContext` that the guest services of one host need."""

    def __init__(self, host: Host) -> None:
        self.node = host.name
        self.consensus = host.log.applied
        self.hypervisor = lambda: host.backend
        self._host = host

    @property
    def state(self) -> ClusterState:
        return self._host.log.state

    def vm(self, name: str) -> Any:
        return self.state.vm(name)

    def vm_directory(self, uuid: str) -> Path:
        return self._host.layout.vm(uuid).directory

    def console_log(self, uuid: str) -> Path:
        return self._host.layout.vm(uuid).console_log


@pytest.fixture
async def hosts(tmp_path: Path) -> AsyncIterator[Hosts]:
    hosts = Hosts(tmp_path)
    await hosts.start()
    yield hosts
    await hosts.stop()


class Reader:
    """A client that reads a console across all hosts."""

    def __init__(self, hosts: Hosts, request: Value, inputs: Any = None) -> None:
        self._hosts = hosts
        self._consoles = {name: ConsoleSessions() for name in hosts.by_name}
        typed = isinstance(request, r.ConsoleInput)
        call = Call(
            method=method("VmService", "OpenVmConsole" if typed else "ReadVmConsole"),
            request=request,
            principal=local(),
            transport="test",
            inputs=inputs,
        )
        self.items = stream_across_migrations(call, self._dispatch, lambda: hosts.state)
        self.seen = b""
        self.nodes: list[str] = []

    async def _dispatch(self, call: Call) -> AsyncGenerator[Value, None]:
        request: Any = call.request
        vm = self._hosts.state.vm(request.name)
        assert vm is not None
        node_ctx = cast("NodeContext", FakeNodeContext(self._hosts[vm.node]))
        items: Any
        if isinstance(request, r.ReadVmConsoleRequest):
            items = read_console(node_ctx, vm.uuid, request)
        else:
            context = cast("CallContext", _Context(node_ctx, call))
            items = self._consoles[vm.node].relay(context, request)
        async with aclosing(items):
            async for item in items:
                yield item

    async def until(self, text: bytes) -> None:
        async with asyncio.timeout(SECONDS):
            while text not in self.seen:
                item = await anext(self.items)
                assert isinstance(item, r.ConsoleChunk)
                self.seen += item.data
                self.nodes += [item.moved_to] if item.moved_to else []


class _Context:
    def __init__(self, node_ctx: NodeContext, call: Call) -> None:
        self.node_ctx = node_ctx
        self.call = call


def append_to_log(hosts: Hosts, node: str, uuid: str, text: bytes) -> None:
    with hosts[node].layout.vm(uuid).console_log.open("ab") as log:
        log.write(text)


async def test_followed_log_continues_after_a_migration(hosts: Hosts) -> None:
    vm = await hosts.vm()
    append_to_log(hosts, "n1", vm.uuid, b"one\n")
    reader = Reader(hosts, r.ReadVmConsoleRequest(name="web1", follow=True, tail_bytes=4))
    async with aclosing(reader.items):
        await reader.until(b"one\n")
        for node, text in (("n2", b"two\n"), ("n3", b"three\n")):
            old = hosts.state.vms[vm.uuid].node
            append_to_log(hosts, old, vm.uuid, b"last words\n")
            await hosts.wait_finished(hosts.migrate("web1", node))
            # As with real hypervisors, output from the previous host is a rotated file of the log.
            log = hosts[node].layout.vm(vm.uuid).console_log
            log.with_name("console.log.0").write_bytes(b"of before\n")
            append_to_log(hosts, node, vm.uuid, text)
            await reader.until(text)
    assert reader.nodes == ["n2", "n3"]
    assert reader.seen == b"one\nlast words\ntwo\nlast words\nthree\n"


async def test_interactive_console_continues_on_the_target_node(hosts: Hosts) -> None:
    typed = asyncio.Queue[bytes]()

    async def keys() -> AsyncIterator[Value]:
        while True:
            yield r.ConsoleInput(data=await typed.get())

    vm = await hosts.vm()
    reader = Reader(hosts, r.ConsoleInput(name="web1"), keys())
    async with aclosing(reader.items):
        typed.put_nowait(b"echo here\r")
        await reader.until(b"\r\nhere\r\n")
        migration = hosts.migrate("web1", "n2")
        reading = start_task(reader.until(b"\r\nthere\r\n"))
        await hosts.wait_finished(migration)
        append_to_log(hosts, "n2", vm.uuid, b"[it goes on]")
        typed.put_nowait(b"echo there\r")
        await reading
    assert reader.nodes == ["n2"]
    assert reader.seen.count(b"[it goes on]") == 1, "output during the reconnect is delivered once"


async def test_console_ends_with_its_guest(hosts: Hosts) -> None:
    vm = await hosts.vm()
    reader = Reader(hosts, r.ConsoleInput(name="web1", data=b"echo on\r"), no_input())
    async with aclosing(reader.items):
        await reader.until(b"\r\non\r\n")
        await hosts["n1"].backend.destroy(vm.uuid)
        async with asyncio.timeout(SECONDS):
            assert [item async for item in reader.items] == []


async def no_input() -> AsyncIterator[Value]:
    await asyncio.Event().wait()
    yield r.ConsoleInput()


async def test_agent_failure_is_attributed_to_a_migration_only_if_the_vm_migrated(
    hosts: Hosts,
) -> None:
    vm = await hosts.vm()
    node_ctx = cast("NodeContext", FakeNodeContext(hosts["n1"]))
    broken = BlixardError(Code.UNAVAILABLE, "the agent went away", field="agent")
    with pytest.raises(BlixardError) as caught:
        async with migration_errors(node_ctx, vm, "the outcome is unknown"):
            raise broken
    assert caught.value is broken, "the VM did not migrate"
    with pytest.raises(BlixardError) as caught:
        async with migration_errors(node_ctx, vm, "the outcome is unknown"):
            await hosts.wait_finished(hosts.migrate("web1", "n2"))
            raise broken
    assert caught.value.code is Code.DEADLINE_EXCEEDED
    assert caught.value.reason == Reason.VM_MIGRATED
    assert caught.value.message == "VM web1 migrated to n2 during the call: the outcome is unknown"
    refused = BlixardError(Code.NOT_FOUND, "no such program", field="command")
    with pytest.raises(BlixardError) as caught:
        async with migration_errors(node_ctx, vm, "the outcome is unknown"):
            raise refused
    assert caught.value is refused, "the guest has answered"


async def test_agent_failure_is_reported_without_waiting_for_a_long_migration(
    hosts: Hosts, monkeypatch: pytest.MonkeyPatch
) -> None:
    vm = await hosts.vm()
    hosts["n1"].backend._stage_seconds = 0.5
    key = hosts.migrate("web1", "n2")
    await hosts.until(lambda: hosts.state.operations[key].sending is True)
    monkeypatch.setattr(migrated_sessions, "STATE_WAIT_SECONDS", 0.0)
    broken = BlixardError(Code.FAILED_PRECONDITION, "no agent is connected", field="agent")
    with pytest.raises(BlixardError) as caught:
        async with migration_errors(
            cast("NodeContext", FakeNodeContext(hosts["n1"])), vm, "the outcome is unknown"
        ):
            raise broken
    assert caught.value is broken
    assert not hosts.state.operations[key].ended
    await hosts.wait_finished(key)


async def test_display_viewer_is_told_to_reconnect_after_a_migration(hosts: Hosts) -> None:
    await hosts.vm(graphics=Graphics.VNC)
    call = Call(
        method=method("VmService", "OpenVmDisplay"),
        request=r.DisplayInput(name="web1"),
        principal=local(),
        transport="test",
        inputs=no_input(),
    )
    context = cast("CallContext", _Context(cast("NodeContext", FakeNodeContext(hosts["n1"])), call))
    shown = relay_display(context, r.DisplayInput(name="web1"))
    await anext(shown)
    await hosts.wait_finished(hosts.migrate("web1", "n2"))
    with pytest.raises(BlixardError) as caught:
        async for _ in shown:
            continue
    assert caught.value.message == "VM web1 migrated to n2: reconnect to its display"
