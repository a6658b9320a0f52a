"""Follows operations until they end. An operation continues if the user stops watching it."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator
from contextlib import aclosing, contextmanager

from blixard.cli.base.progress import DrawCallback, live_display
from blixard.cli.base.session import Session
from blixard.cli.views.operations import format_outcome, format_progress, format_still_running
from blixard.model.errors import BlixardError, Code
from blixard.model.operation import ENDED, Operation, OperationState

UpdateCallback = Callable[[Operation], None]


class OperationWatcher:
    """Follows several operations together. `latest` maps each ID to the operation's last state."""

    def __init__(
        self, session: Session, timeout: int | None, on_update: UpdateCallback, draw: DrawCallback
    ) -> None:
        self._session = session
        self._timeout = timeout
        self._on_update = on_update
        self._draw = draw
        self.latest: dict[str, Operation] = {}

    async def wait_completed(self, operation: Operation) -> Operation:
        """Wait until an operation completes, and return it.

        :raises BlixardError: if the operation fails, is cancelled, or does not end in time.
        """
        self._record_update(operation)
        try:
            async with asyncio.timeout(self._timeout):
                async with aclosing(self._session.client.follow_operation(operation.id)) as steps:
                    async for step in steps:
                        self._record_update(step)
        except TimeoutError as error:
            raise BlixardError(
                Code.DEADLINE_EXCEEDED,
                f"timed out after {self._timeout} s; {format_still_running(operation)}",
            ) from error
        operation = self.latest[operation.id]
        if operation.state is not OperationState.COMPLETED:
            raise BlixardError(Code.FAILED_PRECONDITION, format_outcome(operation))
        return operation

    def _record_update(self, operation: Operation) -> None:
        self.latest[operation.id] = operation
        self._draw(lambda: format_progress(self.latest.values()))
        self._on_update(operation)


@contextmanager
def watch_operations(
    session: Session, timeout: int | None, on_update: UpdateCallback = lambda operation: None
) -> Iterator[OperationWatcher]:
    """Yield an OperationWatcher that draws a progress bar per operation.

    Ctrl-C stops only the display, and the operations continue.

    :param timeout: the timeout in seconds; None waits until the operations end.
    :param on_update: called with each update of an operation.
    """
    watch: OperationWatcher | None = None
    try:
        with live_display(quiet=session.settings.quiet) as draw:
            watch = OperationWatcher(session, timeout, on_update, draw)
            yield watch
    except asyncio.CancelledError:
        for operation in watch.latest.values() if watch else ():
            if operation.state not in ENDED:
                session.print_note(format_still_running(operation))
        raise
