"""Starts a sidecar on demand and stops the sidecar when it is idle."""

from __future__ import annotations

import asyncio
import itertools
import socket
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import Generic, TypeVar

import structlog

from blixard.aiokit.tasks import spawn
from blixard.dataplane.sidecar.messages import Answer, Idle, Message
from blixard.dataplane.sidecar.process import Kind, Sidecar
from blixard.model.errors import BlixardError, Code

Heard = TypeVar("Heard")
Answered = TypeVar("Answered", bound=Answer)

REST_SECONDS = 30.0
"""Minimum time that a sidecar is kept after `Keeper.needed`, even if the sidecar reports `Idle`.
This equals the lifetime of a data channel ticket, so that an issued ticket stays usable."""

_log = structlog.get_logger(__name__)


class Keeper(Generic[Heard]):
    """Supervises at most one sidecar of a given kind, which is started on first use.

    :param start: starts the sidecar; raises BlixardError if that fails.
    :param heard: receives each message from the sidecar, except `Answer` and `Idle`.
    :param died: called when a sidecar exits without having been asked to.
    :param on_failure: receives unexpected exceptions from the background task.
    """

    def __init__(
        self,
        kind: Kind[Heard],
        start: Callable[[], Awaitable[Sidecar[Heard]]],
        *,
        heard: Callable[[Sidecar[Heard], Heard], None],
        died: Callable[[Sidecar[Heard]], None],
        on_failure: Callable[[BaseException], None],
    ) -> None:
        self._kind = kind
        self._start = start
        self._heard = heard
        self._died = died
        self._on_failure = on_failure
        self._process: Sidecar[Heard] | None = None
        self._following: set[asyncio.Task[None]] = set()
        self._starting = asyncio.Lock()
        self._calls = itertools.count()
        self._answers: dict[int, asyncio.Future[Answer]] = {}
        self._used_at = 0.0
        self._closed = False

    @property
    def running(self) -> Sidecar[Heard] | None:
        """The running sidecar, or None."""
        return self._process

    async def needed(self) -> Sidecar[Heard]:
        """Return the sidecar, starting it first if necessary.

        :raises BlixardError: if the sidecar cannot be started or the keeper is closed.
        """
        async with self._starting:
            if self._closed:
                raise BlixardError(Code.UNAVAILABLE, "the node is stopping")
            self._used_at = asyncio.get_running_loop().time()
            if self._process is None:
                if self._following:  # the previous sidecar still holds the data channel port
                    await asyncio.wait(self._following)
                self._process = await self._start()
                work = self._follow(self._process)
                following = spawn(work, name=self._kind.name, on_failure=self._on_failure)
                self._following.add(following)
                following.add_done_callback(self._following.discard)
            return self._process

    async def ask(
        self,
        process: Sidecar[Heard],
        question: Callable[[int], Message],
        expected: type[Answered],
        files: Sequence[socket.socket] = (),
    ) -> Answered:
        """Send a request to the sidecar and return the answer.

        :param question: builds the request from the call number that the answer will carry.
        :param files: sockets to pass to the sidecar; see `Sidecar.say`.
        :raises BlixardError: if the sidecar has exited.
        """
        call = next(self._calls)
        answer: asyncio.Future[Answer] = asyncio.get_running_loop().create_future()
        self._answers[call] = answer
        try:
            await process.say(question(call), files)
            answered = await answer
        except ConnectionError as error:
            raise self.gone() from error
        finally:
            del self._answers[call]
        assert isinstance(answered, expected)
        return answered

    async def tell(self, message: Message) -> None:
        """Send an update to the running sidecar, if any. A new sidecar starts up to date."""
        if self._process is not None:
            with suppress(ConnectionError):
                await self._process.say(message)

    def gone(self) -> BlixardError:
        """Return the error that reports an exited sidecar."""
        return BlixardError(Code.UNAVAILABLE, f"{self._kind.name} exited", retry_after=1.0)

    async def close(self) -> None:
        """Ask the sidecar to shut down cleanly, and wait for its exit."""
        self._closed = True
        async with self._starting:
            if self._process is not None:
                self._process.let_go()
        if self._following:
            await asyncio.wait(self._following)

    async def _follow(self, process: Sidecar[Heard]) -> None:
        while (message := await process.hear()) is not None:
            match message:
                case Answer():
                    if (answer := self._answers.get(message.call)) and not answer.done():
                        answer.set_result(message)
                case Idle():
                    self._rest(process)
                case _:
                    self._heard(process, message)
        if self._process is process:
            self._process = None
            for answer in self._answers.values():
                if not answer.done():
                    answer.set_exception(self.gone())
        code = await process.ended()
        if not process.is_let_go:
            _log.warning(f"{self._kind.name} exited", exit_code=code)
            self._died(process)

    def _rest(self, process: Sidecar[Heard]) -> None:
        """Stop an idle sidecar, unless it was requested within the last `REST_SECONDS`."""
        if asyncio.get_running_loop().time() - self._used_at >= REST_SECONDS:
            process.let_go()
            self._process = None  # the next call of `needed` starts a new sidecar
