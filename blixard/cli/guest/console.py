"""``blixard console``: attaches to a VM's serial console, or prints its log."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import AsyncGenerator
from contextlib import aclosing
from typing import Annotated

import typer

from blixard.cli.base import stdout, terminal
from blixard.cli.base.completion import vm_names
from blixard.cli.base.options import command
from blixard.cli.base.session import Session

Name = Annotated[
    str, typer.Argument(metavar="NAME", help="Name of the VM.", autocompletion=vm_names)
]
Follow = Annotated[
    bool, typer.Option("--follow/--no-follow", "-f", help="Show the log, and what comes.")
]
Tail = Annotated[
    int | None,
    typer.Option(min=1, metavar="BYTES", help="Show only the last bytes of the log."),
]


def add_to(app: typer.Typer) -> None:
    """Register the top-level command."""
    command(app, "console")(console)


async def console(
    session: Session,
    name: Name,
    log: Annotated[bool, typer.Option("--log", help="Show the log, also on a terminal.")] = False,
    force: Annotated[
        bool, typer.Option("--force", help="Take the console over from another session.")
    ] = False,
    follow: Follow = False,
    tail: Tail = None,
) -> None:
    """Type on a VM's serial console; Ctrl-] leaves. Where no terminal is, show its log."""
    if force and (log or follow or tail):
        raise typer.BadParameter("the log is open to everybody", param_hint="--force")
    if log or follow or tail or not terminal.interactive():
        if force:
            raise typer.BadParameter("nobody is here to type", param_hint="--force")
        await write_log(session, name, follow=follow, tail=tail)
    else:
        await _converse(session, name, force)


async def write_log(session: Session, name: str, *, follow: bool, tail: int | None) -> None:
    """Write a VM's serial log to standard output. With `follow`, keep writing new output."""
    session.vm = name

    def moved(node: str) -> None:
        session.note(f"[{name} moved to {node}]")

    chunks = session.client.console(name, follow=follow, tail_bytes=tail or 0, on_move=moved)
    async with aclosing(chunks):
        async for data in chunks:
            await stdout.write(data)


async def _converse(session: Session, name: str, force: bool) -> None:
    session.vm = name
    session.note(f"The console of {name}. Ctrl-] leaves; Enter wakes a silent guest.")
    fd, left = sys.stdin.fileno(), asyncio.Event()
    typed = terminal.keys(fd, left)

    def moved(node: str) -> None:
        session.note(f"\r\n[{name} moved to {node}]\r")  # the terminal is in raw mode

    printed = session.client.open_console(name, typed, force=force, on_move=moved)
    with terminal.ended_by_signal() as signals:
        try:
            with terminal.raw(fd):
                await _until_left(printed, left)
        except asyncio.CancelledError:
            if not signals:
                raise
            raise typer.Exit(128 + signals[0]) from None
        finally:
            sys.stderr.write("\n")
    session.note(f"Left the console of {name}." if left.is_set() else f"{name} is off.")


async def _until_left(printed: AsyncGenerator[bytes, None], left: asyncio.Event) -> None:
    """Show the guest's output until it ends or the user detaches."""
    loop = asyncio.get_running_loop()
    # A TaskGroup would wrap the daemon's error in an ExceptionGroup.
    showing, leaving = loop.create_task(_show(printed)), loop.create_task(left.wait())
    try:
        await asyncio.wait({showing, leaving}, return_when=asyncio.FIRST_COMPLETED)
    finally:
        showing.cancel()
        leaving.cancel()
        await asyncio.gather(showing, leaving, return_exceptions=True)
    if not showing.cancelled():
        showing.result()


async def _show(printed: AsyncGenerator[bytes, None]) -> None:
    async with aclosing(printed):
        async for data in printed:
            await stdout.write(data)
