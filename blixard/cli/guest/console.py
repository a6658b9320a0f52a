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
    bool,
    typer.Option(
        "--follow/--no-follow", "-f", help="Print the serial log, and keep printing new output."
    ),
]
Tail = Annotated[
    int | None,
    typer.Option(
        min=1, metavar="BYTES", help="Print only this many bytes from the end of the serial log."
    ),
]


@command("console")
async def console(
    session: Session,
    name: Name,
    log: Annotated[
        bool, typer.Option("--log", help="Print the serial log instead of attaching.")
    ] = False,
    force: Annotated[
        bool,
        typer.Option(
            "--force",
            help="Take over the console. The session that is attached now is disconnected.",
        ),
    ] = False,
    follow: Follow = False,
    tail: Tail = None,
) -> None:
    """Attach to a VM's serial console.

    Every key goes to the guest. Press Ctrl-] to detach. Without a terminal, the command prints the
    serial log instead. 'blixard vm console' always prints the log, and never attaches.

    Examples:
        blixard console web1
        blixard console web1 --log --tail 4096
    """
    if force and (log or follow or tail):
        raise typer.BadParameter(
            "cannot be combined with --log, --follow or --tail", param_hint="--force"
        )
    if log or follow or tail or not terminal.is_interactive():
        if force:
            raise typer.BadParameter("requires a terminal", param_hint="--force")
        await write_log(session, name, follow=follow, tail=tail)
    else:
        await _attach(session, name, force)


async def write_log(session: Session, name: str, *, follow: bool, tail: int | None) -> None:
    """Write a VM's serial log to standard output. With `follow`, keep writing new output."""
    session.vm = name

    def on_migrated(node: str) -> None:
        session.print_note(f"[{name} migrated to {node}]")

    chunks = session.client.console(name, follow=follow, tail_bytes=tail or 0, on_move=on_migrated)
    async with aclosing(chunks):
        async for data in chunks:
            await stdout.write(data)


async def _attach(session: Session, name: str, force: bool) -> None:
    session.vm = name
    session.print_note(
        f"Connected to the console of {name}. Press Ctrl-] to detach, or Enter for a prompt."
    )
    fd, detached = sys.stdin.fileno(), asyncio.Event()
    typed = terminal.read_keys(fd, detached)

    def on_migrated(node: str) -> None:
        # The terminal is in raw mode, so each line needs an explicit carriage return.
        session.print_note(f"\r\n[{name} migrated to {node}]\r")

    output = session.client.open_console(name, typed, force=force, on_move=on_migrated)
    with terminal.cancel_on_signal() as signals:
        try:
            with terminal.raw_mode(fd):
                await _show_until_detached(output, detached)
        except asyncio.CancelledError:
            if not signals:
                raise
            raise typer.Exit(128 + signals[0]) from None
        finally:
            sys.stderr.write("\n")
    session.print_note(
        f"Detached from the console of {name}." if detached.is_set() else f"{name} has stopped."
    )


async def _show_until_detached(
    output: AsyncGenerator[bytes, None], detached: asyncio.Event
) -> None:
    """Show the guest's output until it ends or the user detaches."""
    loop = asyncio.get_running_loop()
    # Create the tasks directly, because a TaskGroup would wrap the daemon's error in an
    # ExceptionGroup.
    output_task, detach_task = (
        loop.create_task(_write_output(output)),
        loop.create_task(detached.wait()),
    )
    try:
        await asyncio.wait({output_task, detach_task}, return_when=asyncio.FIRST_COMPLETED)
    finally:
        output_task.cancel()
        detach_task.cancel()
        await asyncio.gather(output_task, detach_task, return_exceptions=True)
    if not output_task.cancelled():
        output_task.result()


async def _write_output(output: AsyncGenerator[bytes, None]) -> None:
    async with aclosing(output):
        async for data in output:
            await stdout.write(data)
