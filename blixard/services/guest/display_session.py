"""Relays a guest's display through the API, and logs each session with its principal."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import structlog

from blixard.hypervisor.contract.display import DisplayStream
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import Graphics
from blixard.services.base.context import CallContext
from blixard.services.guest.console_session import OFF_STATES, Traffic, forward_input
from blixard.services.guest.migrated_sessions import migrated_to

_log = structlog.get_logger(__name__)


async def relay_display(ctx: CallContext, request: r.DisplayInput) -> AsyncIterator[r.DisplayChunk]:
    """Relay data between the caller and the display, until the display disconnects.

    :raises BlixardError: FAILED_PRECONDITION if the VM is off or has no display; INVALID_ARGUMENT
        if a later input item sets `name`; CONFLICT if the VM has migrated.
    """
    record = ctx.node_ctx.vm(request.name)
    if record.state in OFF_STATES:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"VM {record.name} is {record.state}: the display is available only while the VM is "
            "running",
            field="name",
        )
    async with _open_session(ctx, record) as (session, stream):
        # Use a plain task and not a TaskGroup, because this generator must not yield inside a
        # TaskGroup.
        input_task = asyncio.get_running_loop().create_task(
            forward_input(ctx, request, session, stream)
        )
        try:
            while data := await stream.read():
                session.read_bytes += len(data)
                yield r.DisplayChunk(data=data)
        finally:
            input_task.cancel()
            (input_result,) = await asyncio.gather(input_task, return_exceptions=True)
    if node := await migrated_to(ctx.node_ctx, record.uuid):
        # The session cannot continue on the new node. VNC compresses each frame against earlier
        # frames, which the new QEMU process does not have.
        raise BlixardError(
            Code.CONFLICT, f"VM {record.name} migrated to {node}: reconnect to its display"
        )
    if isinstance(input_result, Exception):
        raise input_result


@asynccontextmanager
async def _open_session(
    ctx: CallContext, record: VmRecord
) -> AsyncIterator[tuple[Traffic, DisplayStream]]:
    session = Traffic()
    principal = ctx.call.principal.describe()
    log = _log.bind(vm=record.name, principal=principal, wire=ctx.call.transport)
    try:
        stream = await ctx.node_ctx.hypervisor().display(record.uuid)
    except BlixardError as error:
        raise _with_display_hint(record, error) from error
    try:
        log.info("display opened")
        yield session, stream
    finally:
        await stream.close()
        log.info(
            "display closed", read_bytes=session.read_bytes, written_bytes=session.written_bytes
        )


def _with_display_hint(record: VmRecord, error: BlixardError) -> BlixardError:
    """Add advice to the error for a guest that runs without a display."""
    if error.field != "graphics":
        return error
    graphics_hint = "" if record.spec.graphics is Graphics.VNC else "set graphics=vnc and "
    return BlixardError(
        Code.FAILED_PRECONDITION,
        f"VM {record.name} was started without a display: {graphics_hint}restart the VM",
        field="graphics",
    )
