"""Keeps a console stream open across migrations by reconnecting to the VM's new node."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import aclosing

from msgspec.structs import replace

from blixard.model import requests as r
from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code
from blixard.services.base.call import Call
from blixard.state.cluster import ClusterState

AGAIN_SECONDS = 0.2
PATIENCE_SECONDS = 15.0
"""How long to retry until the target node serves the console of a guest that has just arrived."""
_PASSES = {Code.UNAVAILABLE, Code.FAILED_PRECONDITION, Code.NOT_FOUND}


class Inputs:
    """A caller's input, shared by successive readers. A cancelled read does not lose an item."""

    def __init__(self, items: AsyncIterator[Value]) -> None:
        self._items = items
        self._next: asyncio.Task[Value | None] | None = None

    def __aiter__(self) -> AsyncIterator[Value]:
        return self

    async def __anext__(self) -> Value:
        if self._next is None:
            self._next = asyncio.get_running_loop().create_task(self._take())
        item = await asyncio.shield(self._next)
        if item is None:
            raise StopAsyncIteration
        self._next = None
        return item

    async def close(self) -> None:
        """Cancel the pending read."""
        if self._next is not None:
            self._next.cancel()
            await asyncio.gather(self._next, return_exceptions=True)

    async def _take(self) -> Value | None:
        return await anext(self._items, None)


def is_console(call: Call) -> bool:
    """Return whether a call streams a guest's console output indefinitely."""
    request = call.request
    return isinstance(request, r.ConsoleInput) or (
        isinstance(request, r.ReadVmConsoleRequest) and request.follow
    )


async def moving_on(
    call: Call,
    carry_out: Callable[[Call], AsyncGenerator[Value, None]],
    state: Callable[[], ClusterState],
) -> AsyncGenerator[Value, None]:
    """Yield a console's output from whichever node runs the guest.

    :param carry_out: runs the call on the node that currently has the VM.
    :param state: used to find the VM again by UUID, because it may have been renamed.
    """
    inputs = None if call.inputs is None else Inputs(call.inputs)
    call = replace(call, inputs=inputs)
    vm = state().vm(_name(call))
    uuid = "" if vm is None else vm.uuid
    try:
        while True:
            moved = None
            async with aclosing(_begun(call, carry_out)) as items:
                async for item in items:
                    yield item
                    if isinstance(item, r.ConsoleChunk) and item.moved_to:
                        moved = item
            if moved is None or (vm := state().vms.get(uuid)) is None:
                return
            call = replace(call, request=_continued(call.request, vm.name, moved))
    finally:
        if inputs is not None:
            await inputs.close()


async def _begun(
    call: Call, carry_out: Callable[[Call], AsyncGenerator[Value, None]]
) -> AsyncGenerator[Value, None]:
    """Yield the items from one node, retrying at first if the guest has only just arrived there."""
    now = asyncio.get_running_loop().time
    until = now() + PATIENCE_SECONDS if _goes_on(call.request) else now()
    while True:
        begun = False
        try:
            async with aclosing(carry_out(call)) as items:
                async for item in items:
                    begun = True
                    yield item
            return
        except BlixardError as error:
            if begun or error.code not in _PASSES or now() >= until:
                raise
        await asyncio.sleep(AGAIN_SECONDS)


def _name(call: Call) -> str:
    assert isinstance(call.request, r.ConsoleInput | r.ReadVmConsoleRequest)
    return call.request.name


def _goes_on(request: Value) -> bool:
    assert isinstance(request, r.ConsoleInput | r.ReadVmConsoleRequest)
    return bool(request.from_byte)


def _continued(request: Value, name: str, moved: r.ConsoleChunk) -> Value:
    """Return the request for the next node, which repeats no output and never forces a takeover."""
    if isinstance(request, r.ConsoleInput):
        return r.ConsoleInput(name=name, from_byte=moved.next_byte)
    assert isinstance(request, r.ReadVmConsoleRequest)
    return replace(request, name=name, tail_bytes=0, from_byte=moved.next_byte)
