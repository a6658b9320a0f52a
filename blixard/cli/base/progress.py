"""Shows spinners and progress bars, but only if standard error is a terminal."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager, suppress

from blixard.aiokit.tasks import spawn
from blixard.cli.base.encodings import is_unicode
from blixard.model.errors import BlixardError
from blixard.model.syntax.sizes import format_bytes

SPINNER_DELAY_SECONDS = 2.0

ProgressCallback = Callable[[int, int], None]
"""Called with the bytes done and the total bytes."""
StepProgressCallback = Callable[[str, int, int], None]
"""Called with the current step (or ''), the bytes done and the total bytes."""
DrawCallback = Callable[[Callable[[], str]], None]
"""Called with a function that returns the text to display."""
BAR_WIDTH = 24


@contextmanager
def spinner(
    text: str, *, quiet: bool, get_status: Callable[[], Awaitable[str]] | None = None
) -> Iterator[None]:
    """Show a spinner next to `text` if the block runs for longer than two seconds.

    :param get_status: polled for a description of what is being waited for, or ''.
    """
    if quiet or not sys.stderr.isatty():
        yield
        return
    spinner = _Spinner(text, get_status)
    timer = asyncio.get_running_loop().call_later(SPINNER_DELAY_SECONDS, spinner.start)
    try:
        yield
    finally:
        timer.cancel()
        spinner.stop()


class _Spinner:
    def __init__(self, text: str, get_status: Callable[[], Awaitable[str]] | None) -> None:
        self._text = text
        self._get_status = get_status
        self._poll_task: asyncio.Task[None] | None = None
        self._stop: Callable[[], None] | None = None

    def start(self) -> None:
        from rich.console import Console  # noqa: PLC0415 - most commands never need it
        from rich.markup import escape  # noqa: PLC0415

        shape = "dots" if is_unicode(sys.stderr) else "line"
        status = Console(stderr=True).status(escape(self._text), spinner=shape)
        status.start()
        self._stop = status.stop
        if self._get_status is not None:
            polling = self._poll_status(self._get_status, lambda text: status.update(escape(text)))
            self._poll_task = spawn(polling, name="progress", on_failure=lambda _: None)

    async def _poll_status(
        self, get_status: Callable[[], Awaitable[str]], update: Callable[[str], None]
    ) -> None:
        while True:
            with suppress(BlixardError):  # the waiting command reports errors
                status = await get_status()
                update(f"{self._text}: {status}" if status else self._text)
            await asyncio.sleep(SPINNER_DELAY_SECONDS)

    def stop(self) -> None:
        if self._poll_task is not None:
            self._poll_task.cancel()
        if self._stop is not None:
            self._stop()


@contextmanager
def transfer_bar(text: str, *, quiet: bool) -> Iterator[ProgressCallback]:
    """Show a progress bar with bytes, rate and time left. Yield the function that updates it."""
    with step_bar(text, quiet=quiet) as report:
        yield lambda done, total: report("", done, total)


@contextmanager
def step_bar(text: str, *, quiet: bool) -> Iterator[StepProgressCallback]:
    """Like `transfer_bar`, for work in several steps. The bar restarts with each step."""
    if quiet or not sys.stderr.isatty():
        yield lambda _step, _done, _total: None
        return
    from rich.console import Console  # noqa: PLC0415 - most commands never need it
    from rich.progress import (  # noqa: PLC0415
        BarColumn,
        DownloadColumn,
        Progress,
        TextColumn,
        TimeRemainingColumn,
    )

    bar = Progress(
        TextColumn("{task.description}", markup=False),
        BarColumn(),
        DownloadColumn(binary_units=True),
        TextColumn("{task.fields[rate]}"),
        TimeRemainingColumn(),
        console=Console(stderr=True),
        transient=True,
    )
    task = bar.add_task(text, total=None, rate="")

    def report(step: str, done: int, total: int) -> None:
        if (description := f"{text} {step}".rstrip()) != bar.tasks[0].description:
            bar.reset(task, description=description, completed=done)
        rate = f"{format_bytes(int(bar.tasks[0].speed or 0))}/s"
        bar.update(task, completed=done, total=total or None, rate=rate)

    with bar:
        yield report


@contextmanager
def live_display(*, quiet: bool) -> Iterator[DrawCallback]:
    """Show changing text on standard error, if it is a terminal, and erase it at the end."""
    if quiet or not sys.stderr.isatty():
        yield lambda _: None
        return
    from rich.console import Console  # noqa: PLC0415 - most commands never need it
    from rich.live import Live  # noqa: PLC0415
    from rich.text import Text  # noqa: PLC0415

    with Live(console=Console(stderr=True), transient=True, auto_refresh=False) as live:
        yield lambda text: live.update(Text(text()), refresh=True)


def format_bar(percent: int) -> str:
    """Return a progress bar for a percentage."""
    filled = BAR_WIDTH * percent // 100
    return "█" * filled + "░" * (BAR_WIDTH - filled)
