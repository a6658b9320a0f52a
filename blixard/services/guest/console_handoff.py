"""Keeps a console stream open across migrations by reconnecting to the VM's new node."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import aclosing

from msgspec.structs import replace

from blixard.aiokit.tasks import cancel_all
from blixard.model import requests as r
from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code
from blixard.services.base.call import Call
from blixard.state.cluster import ClusterState

RETRY_SECONDS = 0.2
RECONNECT_TIMEOUT_SECONDS = 15.0
"""How long to retry opening the console on the target node after a migration."""
_TRANSIENT_CODES = {Code.UNAVAILABLE, Code.FAILED_PRECONDITION, Code.NOT_FOUND}


class SharedInputs:
    """A caller's console input, shared by the connections to the VM's old and new nodes.

    If a read is cancelled, the next reader gets the item, so no input is lost in a migration.
    """

    def __init__(self, items: AsyncIterator[Value]) -> None:
        self._items = items
        self._pending_read: asyncio.Task[Value | None] | None = None

    def __aiter__(self) -> AsyncIterator[Value]:
        return self

    async def __anext__(self) -> Value:
        if self._pending_read is None:
            self._pending_read = asyncio.get_running_loop().create_task(self._read_next())
        item = await asyncio.shield(self._pending_read)
        if item is None:
            raise StopAsyncIteration
        self._pending_read = None
        return item

    async def close(self) -> None:
        """Cancel the pending read."""
        if self._pending_read is not None:
            await cancel_all(self._pending_read)

    async def _read_next(self) -> Value | None:
        return await anext(self._items, None)


def is_console_stream(call: Call) -> bool:
    """Return whether a call streams a guest's console output indefinitely."""
    request = call.request
    return isinstance(request, r.ConsoleInput) or (
        isinstance(request, r.ReadVmConsoleRequest) and request.follow
    )


async def stream_across_migrations(
    call: Call,
    run_call: Callable[[Call], AsyncGenerator[Value, None]],
    state: Callable[[], ClusterState],
) -> AsyncGenerator[Value, None]:
    """Yield a console's output from whichever node runs the guest.

    :param run_call: runs the call on the node that currently has the VM.
    :param state: used to find the VM again by UUID, because it may have been renamed.
    """
    inputs = None if call.inputs is None else SharedInputs(call.inputs)
    call = replace(call, inputs=inputs)
    vm = state().vm(_vm_name(call))
    uuid = "" if vm is None else vm.uuid
    try:
        while True:
            handoff = None
            async with aclosing(_stream_from_node(call, run_call)) as items:
                async for item in items:
                    yield item
                    if isinstance(item, r.ConsoleChunk) and item.moved_to:
                        handoff = item
            if handoff is None or (vm := state().vms.get(uuid)) is None:
                return
            call = replace(call, request=_continuation_request(call.request, vm.name, handoff))
    finally:
        if inputs is not None:
            await inputs.close()


async def _stream_from_node(
    call: Call, run_call: Callable[[Call], AsyncGenerator[Value, None]]
) -> AsyncGenerator[Value, None]:
    """Yield the console items from one node. Just after a migration, retry opening the console."""
    now = asyncio.get_running_loop().time
    deadline = now() + RECONNECT_TIMEOUT_SECONDS if _is_continuation(call.request) else now()
    while True:
        has_started = False
        try:
            async with aclosing(run_call(call)) as items:
                async for item in items:
                    has_started = True
                    yield item
            return
        except BlixardError as error:
            if has_started or error.code not in _TRANSIENT_CODES or now() >= deadline:
                raise
        await asyncio.sleep(RETRY_SECONDS)


def _vm_name(call: Call) -> str:
    assert isinstance(call.request, r.ConsoleInput | r.ReadVmConsoleRequest)
    return call.request.name


def _is_continuation(request: Value) -> bool:
    assert isinstance(request, r.ConsoleInput | r.ReadVmConsoleRequest)
    return bool(request.from_byte)


def _continuation_request(request: Value, name: str, handoff: r.ConsoleChunk) -> Value:
    """Return the request that continues the stream on the VM's new node.

    The request starts at the first byte that the caller has not received. It omits `force`, so it
    never takes the console from another caller.
    """
    if isinstance(request, r.ConsoleInput):
        return r.ConsoleInput(name=name, from_byte=handoff.next_byte)
    assert isinstance(request, r.ReadVmConsoleRequest)
    return replace(request, name=name, tail_bytes=0, from_byte=handoff.next_byte)
