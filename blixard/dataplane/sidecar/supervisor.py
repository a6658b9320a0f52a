"""Starts a sidecar (a helper process of blixardd) on demand, and stops it when it is idle."""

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
from blixard.dataplane.sidecar.process import Sidecar, SidecarKind
from blixard.model.errors import BlixardError, Code

MessageT = TypeVar("MessageT")
AnswerT = TypeVar("AnswerT", bound=Answer)

KEEP_ALIVE_SECONDS = 30.0
"""The minimum time that a sidecar is kept after `Supervisor.ensure_running`, even if it is idle.

The value equals the lifetime of a ticket, the one-time credential with which another node connects
to a sidecar. A ticket exists only in the memory of the sidecar that issued it, so stopping the
sidecar earlier would invalidate the ticket.
"""

_log = structlog.get_logger(__name__)


class Supervisor(Generic[MessageT]):
    """Supervises at most one sidecar of a given kind, which is started on first use.

    :param start: starts the sidecar; raises BlixardError if that fails.
    :param on_message: receives each message from the sidecar, except `Answer` and `Idle`.
    :param on_exit: called when a sidecar exits without having been asked to.
    :param on_failure: receives unexpected exceptions from the background task.
    """

    def __init__(
        self,
        kind: SidecarKind[MessageT],
        start: Callable[[], Awaitable[Sidecar[MessageT]]],
        *,
        on_message: Callable[[Sidecar[MessageT], MessageT], None],
        on_exit: Callable[[Sidecar[MessageT]], None],
        on_failure: Callable[[BaseException], None],
    ) -> None:
        self._kind = kind
        self._start = start
        self._on_message = on_message
        self._on_exit = on_exit
        self._on_failure = on_failure
        self._process: Sidecar[MessageT] | None = None
        self._reader_tasks: set[asyncio.Task[None]] = set()
        self._start_lock = asyncio.Lock()
        self._call_ids = itertools.count()
        self._pending_replies: dict[int, asyncio.Future[Answer]] = {}
        self._used_at = 0.0
        self._closed = False

    @property
    def running(self) -> Sidecar[MessageT] | None:
        """The running sidecar, or None."""
        return self._process

    async def ensure_running(self) -> Sidecar[MessageT]:
        """Return the sidecar, starting it first if necessary.

        :raises BlixardError: if the sidecar cannot be started or the supervisor is closed.
        """
        async with self._start_lock:
            if self._closed:
                raise BlixardError(Code.UNAVAILABLE, "the node is stopping")
            self._used_at = asyncio.get_running_loop().time()
            if self._process is None:
                if self._reader_tasks:  # the previous sidecar still holds the listening port
                    await asyncio.wait(self._reader_tasks)
                self._process = await self._start()
                work = self._read_messages(self._process)
                reader_task = spawn(work, name=self._kind.name, on_failure=self._on_failure)
                self._reader_tasks.add(reader_task)
                reader_task.add_done_callback(self._reader_tasks.discard)
            return self._process

    async def request(
        self,
        process: Sidecar[MessageT],
        make_request: Callable[[int], Message],
        expected: type[AnswerT],
        files: Sequence[socket.socket] = (),
    ) -> AnswerT:
        """Send a request to the sidecar and return the answer.

        :param make_request: builds the request from the call number that the answer will carry.
        :param files: sockets to pass to the sidecar; see `Sidecar.send`.
        :raises BlixardError: if the sidecar has exited.
        """
        call = next(self._call_ids)
        answer: asyncio.Future[Answer] = asyncio.get_running_loop().create_future()
        self._pending_replies[call] = answer
        try:
            await process.send(make_request(call), files)
            reply = await answer
        except ConnectionError as error:
            raise self.exited_error() from error
        finally:
            del self._pending_replies[call]
        assert isinstance(reply, expected)
        return reply

    async def notify(self, message: Message) -> None:
        """Send an update, such as a renewed certificate, to the running sidecar, if any.

        A sidecar that starts later needs no update, because it starts with the current values.
        """
        if self._process is not None:
            with suppress(ConnectionError):
                await self._process.send(message)

    def exited_error(self) -> BlixardError:
        """Return the error that reports an exited sidecar."""
        return BlixardError(Code.UNAVAILABLE, f"{self._kind.name} exited", retry_after=1.0)

    async def close(self) -> None:
        """Ask the sidecar to shut down cleanly, and wait for its exit."""
        self._closed = True
        async with self._start_lock:
            if self._process is not None:
                self._process.request_stop()
        if self._reader_tasks:
            await asyncio.wait(self._reader_tasks)

    async def _read_messages(self, process: Sidecar[MessageT]) -> None:
        while (message := await process.receive()) is not None:
            match message:
                case Answer():
                    if (answer := self._pending_replies.get(message.call)) and not answer.done():
                        answer.set_result(message)
                case Idle():
                    self._stop_if_idle(process)
                case _:
                    self._on_message(process, message)
        if self._process is process:
            self._process = None
            for answer in self._pending_replies.values():
                if not answer.done():
                    answer.set_exception(self.exited_error())
        code = await process.wait_exit()
        if not process.is_stopping:
            _log.warning(f"{self._kind.name} exited", exit_code=code)
            self._on_exit(process)

    def _stop_if_idle(self, process: Sidecar[MessageT]) -> None:
        """Stop an idle sidecar, unless `ensure_running` ran in the last `KEEP_ALIVE_SECONDS`."""
        if asyncio.get_running_loop().time() - self._used_at >= KEEP_ALIVE_SECONDS:
            process.request_stop()
            self._process = None  # the next call of `ensure_running` starts a new sidecar
