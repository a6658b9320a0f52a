"""Runs interactive serial console sessions: at most one per VM, each logged with its principal."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing, asynccontextmanager

import structlog

from blixard.aiokit.tasks import cancel_all
from blixard.hypervisor.contract.backend import ConsoleStream
from blixard.hypervisor.contract.display import DisplayStream
from blixard.hypervisor.host.console_log import LogReader, newest_start
from blixard.model import requests as r
from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code, invalid
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import VmState
from blixard.services.base.context import CallContext
from blixard.services.guest.console import follow_log
from blixard.services.guest.migrated_sessions import migrated_to

_log = structlog.get_logger(__name__)

OFF_STATES = {VmState.CREATING, VmState.STOPPED, VmState.FAILED, VmState.DELETING}

SessionInput = r.ConsoleInput | r.DisplayInput
SessionStream = ConsoleStream | DisplayStream


class Traffic:
    """Counts the bytes that a console or display session has carried, for the daemon's log."""

    def __init__(self) -> None:
        self.read_bytes = 0
        self.written_bytes = 0


class _Session(Traffic):
    """A caller's session on a console."""

    def __init__(self, owner: str) -> None:
        super().__init__()
        self.owner = owner
        self.successor = ""
        self.stream: ConsoleStream | None = None

    async def hand_over(self, successor: str) -> None:
        """End this session because `successor` takes over the console."""
        self.successor = successor
        if self.stream is not None:
            await self.stream.close()


class ConsoleSessions:
    """The open console sessions of this node, by VM UUID."""

    def __init__(self) -> None:
        self._sessions: dict[str, _Session] = {}

    async def relay(
        self, ctx: CallContext, request: r.ConsoleInput
    ) -> AsyncIterator[r.ConsoleChunk]:
        """Stream the guest's output while forwarding the caller's input.

        The stream ends when the guest powers off or migrates. After a migration, the last item
        names the new node.

        :raises BlixardError: FAILED_PRECONDITION if the VM is off or the console is in use;
            CONFLICT if another caller takes it over; INVALID_ARGUMENT if a later input item sets
            `name` or `force`.
        """
        record = ctx.node_ctx.vm(request.name)
        if record.state in OFF_STATES:
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"VM {record.name} is {record.state}: the console is available only while the VM "
                "is running",
                field="name",
            )
        async with self._open_session(ctx, record, request.force) as (session, stream):
            # Use a plain task and not a TaskGroup, because this generator must not yield inside a
            # TaskGroup.
            input_task = asyncio.get_running_loop().create_task(
                forward_input(ctx, request, session, stream)
            )
            try:
                async with aclosing(_guest_output(ctx, record, request, stream)) as output:
                    async for data in output:
                        session.read_bytes += len(data)
                        yield r.ConsoleChunk(data=data)
            finally:
                input_task.cancel()
                (input_result,) = await asyncio.gather(input_task, return_exceptions=True)
        if session.successor:
            raise BlixardError(
                Code.CONFLICT, f"{session.successor} took over the console of {record.name}"
            )
        if isinstance(input_result, BlixardError) and input_result.code is Code.INVALID_ARGUMENT:
            raise input_result
        if node := await migrated_to(ctx.node_ctx, record.uuid):
            yield r.ConsoleChunk(moved_to=node, next_byte=1)
        elif isinstance(input_result, Exception):
            raise input_result

    @asynccontextmanager
    async def _open_session(
        self, ctx: CallContext, record: VmRecord, force: bool
    ) -> AsyncIterator[tuple[_Session, ConsoleStream]]:
        session = _Session(ctx.call.principal.describe())
        previous = self._sessions.get(record.uuid)
        if previous is not None and not force:
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"{previous.owner} has the console of {record.name} open: end that session, or use "
                "force to take it over",
            )
        # Register before the first await, so that only one of two concurrent callers succeeds.
        self._sessions[record.uuid] = session
        log = _log.bind(vm=record.name, principal=session.owner, wire=ctx.call.transport)
        try:
            if previous is not None:
                await previous.hand_over(session.owner)
            stream = session.stream = await ctx.node_ctx.hypervisor().console(
                record.uuid, force=force
            )
            try:
                if session.successor:  # taken over while the stream was being opened
                    await stream.close()
                log.info(
                    "console opened", force=force, taken_from=previous.owner if previous else ""
                )
                yield session, stream
            finally:
                await stream.close()
                log.info(
                    "console closed",
                    read_bytes=session.read_bytes,
                    written_bytes=session.written_bytes,
                    taken_by=session.successor,
                )
        finally:
            if self._sessions.get(record.uuid) is session:
                del self._sessions[record.uuid]


async def _guest_output(
    ctx: CallContext, record: VmRecord, request: r.ConsoleInput, stream: ConsoleStream
) -> AsyncGenerator[bytes, None]:
    """Yield the guest's output from `stream`, or from the console log if `from_byte` is set."""
    if not request.from_byte:
        while data := await stream.read():
            yield data
        return
    log = ctx.node_ctx.console_log(record.uuid)
    reader = LogReader(log, *await asyncio.to_thread(newest_start, log, request.from_byte))
    stream_closed = asyncio.get_running_loop().create_task(_read_until_closed(stream))
    try:
        async with aclosing(follow_log(reader, log.parent, stream_closed)) as output:
            async for data in output:
                yield data
    finally:
        await cancel_all(stream_closed)
        await asyncio.to_thread(reader.close)


async def _read_until_closed(stream: ConsoleStream) -> None:
    while await stream.read():
        continue


async def forward_input(
    ctx: CallContext, request: SessionInput, session: Traffic, stream: SessionStream
) -> None:
    """Write the caller's input to the console or display. A failure ends the session."""
    assert ctx.call.inputs is not None
    try:
        await _write(session, stream, request.data)
        async for item in ctx.call.inputs:
            await _write(session, stream, _input_data(item))
    except Exception:
        # Closing the stream ends the loop that relays the guest's output. The session's handler
        # then collects the error from this task.
        await stream.close()
        raise


async def _write(session: Traffic, stream: SessionStream, data: bytes) -> None:
    if data:
        await stream.write(data)
        session.written_bytes += len(data)


def _input_data(item: Value) -> bytes:
    assert isinstance(item, SessionInput)
    if item.name or (isinstance(item, r.ConsoleInput) and item.force):
        raise invalid("name", "only the first item may name the VM; later items carry only data")
    return item.data
