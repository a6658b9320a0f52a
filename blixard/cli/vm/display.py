"""``blixard vm display``: proxies a VM's display to a local socket for a VNC viewer."""

from __future__ import annotations

import asyncio
import signal
import sys
from collections.abc import AsyncGenerator, Iterator
from contextlib import ExitStack, aclosing, contextmanager, suppress
from typing import Annotated

import typer

from blixard.aiokit.tasks import cancel_and_raise
from blixard.cli.base.options import command
from blixard.cli.base.session import Session
from blixard.cli.guest.vnc_proxy import Listener, parse_listen_address
from blixard.cli.vm.query import Name
from blixard.model.errors import BlixardError, Code
from blixard.model.vm import Graphics

_READ_BYTES = 64 * 1024
_TERMINATION_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)

Listen = Annotated[
    str,
    typer.Option(
        "--listen",
        metavar="ADDRESS",
        help="Address for the VNC viewer: unix:PATH, which only you can open, or "
        "127.0.0.1:PORT, which every user of this machine can open. Default: a Unix "
        "socket in a new private directory.",
    ),
]


@command("vm display")
async def display(session: Session, name: Name, listen: Listen = "") -> None:
    """Connect a local VNC viewer to a VM's display.

    The command prints the address for the viewer, and serves it until Ctrl-C. The VM needs a
    display: run 'blixard vm update NAME --graphics vnc' and restart the VM.

    Examples:
        blixard vm display desk1
        blixard vm display desk1 --listen 127.0.0.1:5901
    """
    session.vm = name
    address = parse_listen_address(listen, name)
    vm = await session.client.vm(name)
    if vm.spec.graphics is Graphics.NONE:
        raise BlixardError(
            Code.FAILED_PRECONDITION, f"{name} has no graphical display", field="graphics"
        )
    with ExitStack() as stack:
        try:
            listener = stack.enter_context(address.listener())
        except OSError as error:
            raise BlixardError(
                Code.INVALID_ARGUMENT, f"cannot listen: {error.strerror}", field="listen"
            ) from error
        await _serve(session, name, listener, stack.enter_context(_shutdown_event()))
    session.print_note(f"Stopped serving the display of {name}.")


@contextmanager
def _shutdown_event() -> Iterator[asyncio.Event]:
    """Yield an event that is set on SIGINT, SIGTERM or SIGHUP."""
    loop, stop = asyncio.get_running_loop(), asyncio.Event()
    for number in _TERMINATION_SIGNALS:
        loop.add_signal_handler(number, stop.set)
    try:
        yield stop
    finally:
        for number in _TERMINATION_SIGNALS:
            loop.remove_signal_handler(number)


async def _serve(session: Session, name: str, listener: Listener, stopped: asyncio.Event) -> None:
    """Serve viewers until `stopped` is set, then disconnect them."""
    viewers: set[asyncio.Task[None]] = set()

    def on_connect(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        viewer = asyncio.get_running_loop().create_task(
            _serve_viewer(session, name, reader, writer)
        )
        viewers.add(viewer)
        viewer.add_done_callback(on_disconnect)

    def on_disconnect(viewer: asyncio.Task[None]) -> None:
        if viewer.cancelled() or viewer.exception() is None:
            viewers.discard(viewer)
        else:
            stopped.set()  # a bug; the exception is raised below

    server = await asyncio.start_server(on_connect, sock=listener.socket)
    async with server:
        where = {"name": name, "listen": listener.address}
        session.show_result(where, f"The display of {name}: vncviewer {listener.viewer}")
        sys.stdout.flush()  # a script may be waiting for this line while the command keeps running
        session.print_note("Press Ctrl-C to stop.")
        await stopped.wait()
        server.close()
        await cancel_and_raise(*viewers)


async def _serve_viewer(
    session: Session, name: str, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
) -> None:
    """Serve one viewer until the viewer or the display disconnects."""
    disconnected = asyncio.Event()
    loop = asyncio.get_running_loop()
    relay_task = loop.create_task(_relay_display(session, name, reader, writer, disconnected))
    disconnect_task = loop.create_task(disconnected.wait())
    try:
        await asyncio.wait({relay_task, disconnect_task}, return_when=asyncio.FIRST_COMPLETED)
    finally:
        relay_task.cancel()
        disconnect_task.cancel()
        (outcome, _) = await asyncio.gather(relay_task, disconnect_task, return_exceptions=True)
        writer.close()
    if isinstance(outcome, BlixardError):
        session.print_note(str(outcome))
    elif isinstance(outcome, Exception) and not isinstance(outcome, ConnectionError):
        raise outcome


async def _relay_display(
    session: Session,
    name: str,
    reader: asyncio.StreamReader,
    writer: asyncio.StreamWriter,
    disconnected: asyncio.Event,
) -> None:
    async with aclosing(
        session.client.open_display(name, _read_from_viewer(reader, disconnected))
    ) as shown:
        async for data in shown:
            writer.write(data)
            await writer.drain()
    session.print_note(f"The display of {name} closed the connection.")


async def _read_from_viewer(
    reader: asyncio.StreamReader, disconnected: asyncio.Event
) -> AsyncGenerator[bytes, None]:
    """Yield the viewer's data, and set `disconnected` when the viewer disconnects."""
    with suppress(ConnectionError):  # a reset also counts as a disconnect
        while data := await reader.read(_READ_BYTES):
            yield data
    disconnected.set()
