"""Follows operations until they end. An operation continues if the user stops watching it."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator
from contextlib import aclosing, contextmanager

from blixard.cli.base.progress import Draw, drawing
from blixard.cli.base.session import Session
from blixard.cli.views.operations import goes_on, outcome, picture
from blixard.model.errors import BlixardError, Code
from blixard.model.operation import ENDED, Operation, OperationState

Told = Callable[[Operation], None]


class Watch:
    """Follows several operations together. `seen` maps each ID to the operation's last state."""

    def __init__(self, session: Session, patience: int | None, told: Told, draw: Draw) -> None:
        self._session = session
        self._patience = patience
        self._told = told
        self._draw = draw
        self.seen: dict[str, Operation] = {}

    async def end(self, operation: Operation) -> Operation:
        """Wait until an operation completes, and return it.

        :raises BlixardError: if the operation fails, is cancelled, or does not end in time.
        """
        self._hear(operation)
        try:
            async with asyncio.timeout(self._patience):
                async with aclosing(self._session.client.follow_operation(operation.id)) as steps:
                    async for step in steps:
                        self._hear(step)
        except TimeoutError as error:
            raise BlixardError(
                Code.DEADLINE_EXCEEDED, f"timed out after {self._patience} s; {goes_on(operation)}"
            ) from error
        operation = self.seen[operation.id]
        if operation.state is not OperationState.COMPLETED:
            raise BlixardError(Code.FAILED_PRECONDITION, outcome(operation))
        return operation

    def _hear(self, operation: Operation) -> None:
        self.seen[operation.id] = operation
        self._draw(lambda: picture(self.seen.values()))
        self._told(operation)


@contextmanager
def watching(
    session: Session, patience: int | None, told: Told = lambda operation: None
) -> Iterator[Watch]:
    """Provide a Watch that draws a progress bar per operation. Ctrl-C only stops the watching.

    :param patience: the timeout in seconds; None waits until the operations end.
    :param told: called with each update of an operation.
    """
    watch: Watch | None = None
    try:
        with drawing(quiet=session.settings.quiet) as draw:
            watch = Watch(session, patience, told, draw)
            yield watch
    except asyncio.CancelledError:
        for operation in watch.seen.values() if watch else ():
            if operation.state not in ENDED:
                session.note(goes_on(operation))
        raise
