"""Implements ``--watch``: repeats a list command, and prints its output whenever it changes."""

from __future__ import annotations

import asyncio
import json
import sys
from collections.abc import Awaitable, Callable
from contextlib import aclosing, redirect_stderr, redirect_stdout, suppress
from functools import partial
from io import BytesIO, TextIOWrapper
from typing import Annotated, Any, TextIO

import typer

from blixard.aiokit.tasks import cancel_and_wait, spawn
from blixard.cli.base.session import Session
from blixard.cli.base.settings import Output
from blixard.cli.base.values import seconds
from blixard.model.errors import BlixardError, Code

DEFAULT_INTERVAL_SECONDS = 2
REFRESH_SECONDS = 30
"""A list is refreshed this often even without changes, because ages and expiry depend on time."""
_CLEAR_SCREEN = "\x1b[H\x1b[2J"
_TRANSIENT = frozenset({Code.UNAVAILABLE, Code.DEADLINE_EXCEEDED})

WatchFlag = Annotated[
    bool,
    typer.Option(
        "--watch",
        "-w",
        help="Print the list again whenever it changes, until Ctrl-C. With -o json, each version "
        "of the list is one line.",
    ),
]
Interval = Annotated[
    int | None,
    typer.Option(
        "--interval",
        parser=seconds,
        metavar="TIME",
        help=f"Shortest time between two lists for --watch. Default: {DEFAULT_INTERVAL_SECONDS}s.",
    ),
]


def take_interval(arguments: dict[str, Any]) -> int:
    """Remove the watch options from `arguments`. Return the interval, or 0 without --watch."""
    watch, interval = arguments.pop("watch"), arguments.pop("interval")
    if interval is None:
        return DEFAULT_INTERVAL_SECONDS if watch else 0
    if not watch:
        raise typer.BadParameter("requires --watch", param_hint="--interval")
    if interval < 1:
        raise typer.BadParameter("must be at least 1s", param_hint="--interval")
    return int(interval)


async def poll(
    body: Callable[..., Awaitable[None]], interval: float, session: Session, /, **arguments: Any
) -> None:
    """Run a command every `interval` seconds until it is cancelled."""
    await _repeat(partial(body, session, **arguments), session, partial(asyncio.sleep, interval))


async def follow(
    body: Callable[..., Awaitable[None]], interval: float, session: Session, /, **arguments: Any
) -> None:
    """Run a command after each change of the cluster state, at most every `interval` seconds."""
    changes = _Changes(session, interval)
    try:
        await _repeat(partial(body, session, **arguments), session, changes.wait)
    finally:
        await changes.close()


class _Changes:
    """Waits for changes of the cluster state with the streaming API method Watch.

    While there is no stream, `wait` returns after the interval, so the command is polled. There is
    no stream if the cluster is unavailable, or if a policy denies Watch.
    """

    def __init__(self, session: Session, interval: float) -> None:
        self._session, self._interval = session, interval
        self._changed = asyncio.Event()
        self._stream: asyncio.Task[bool] | None = None

    async def wait(self) -> None:
        """Wait until the command should run again."""
        if self._stream is None or (self._stream.done() and self._stream.result()):
            # `on_failure` has nothing to do, because the next `wait` raises the task's exception
            # when it calls `result()`.
            self._stream = spawn(self._read_stream(), name="watch", on_failure=lambda _: None)
        await asyncio.sleep(self._interval)
        if not self._stream.done():
            with suppress(TimeoutError):
                async with asyncio.timeout(max(REFRESH_SECONDS - self._interval, 0)):
                    await self._changed.wait()
        self._changed.clear()

    async def close(self) -> None:
        """End the stream."""
        await cancel_and_wait(self._stream)

    async def _read_stream(self) -> bool:
        """Signal each change, and the end of the stream. Return whether to open another stream."""
        from blixard.model.requests import WatchKind  # noqa: PLC0415 - keeps --help fast

        index = None
        try:
            async with aclosing(self._session.client.watch([WatchKind.CLUSTER])) as replies:
                async for reply in replies:
                    if reply.index != index:
                        index = reply.index
                        self._changed.set()
        except BlixardError as error:
            return error.code in _TRANSIENT
        finally:
            self._changed.set()
        return True


async def _repeat(
    run: Callable[[], Awaitable[None]], session: Session, pause: Callable[[], Awaitable[None]]
) -> None:
    """Run a command until it is cancelled, and await `pause` between the runs.

    An outage after the first result causes only a warning, so that a watch survives a restart of
    the daemon or a leader election.
    """
    previous: tuple[str, str] | None = None
    failing = False
    while True:
        try:
            current = await _capture(run())
        except BlixardError as error:
            if previous is None or error.code not in _TRANSIENT:
                raise
            if not failing:
                sys.stderr.write(f"blixard: warning: {error}; retrying\n")
            failing = True
        else:
            # After an outage, print even an unchanged list, to show that it is current again.
            if current != previous or failing:
                output, notes = current
                sys.stdout.write(_frame(session, output, first=previous is None))
                sys.stdout.flush()
                sys.stderr.write(notes)
            previous, failing = current, False
        await pause()


async def _capture(run: Awaitable[None]) -> tuple[str, str]:
    """Return what `run` writes to standard output and to standard error."""
    with _buffer(sys.stdout) as output, _buffer(sys.stderr) as notes:
        with redirect_stdout(output), redirect_stderr(notes):
            await run
        output.seek(0)
        notes.seek(0)
        return output.read(), notes.read()


def _buffer(stream: TextIO) -> TextIO:
    """Return a buffer with the same encoding as `stream`.

    The encoding matters because it determines how JSON output is escaped.
    """
    return TextIOWrapper(BytesIO(), encoding=stream.encoding, errors="backslashreplace")


def _frame(session: Session, output: str, *, first: bool) -> str:
    """Format one version of the list so that a reader can tell where it begins."""
    if session.settings.output is Output.JSON:
        return json.dumps(json.loads(output)) + "\n"
    if session.settings.output is Output.YAML:
        return f"---\n{output}"
    if sys.stdout.isatty():
        return f"{_CLEAR_SCREEN}{output}"
    return output if first else f"\n{output}"
