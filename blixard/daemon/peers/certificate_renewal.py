"""Keeps the node's certificate valid while the daemon runs."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Protocol

import structlog

from blixard.aiokit.blocking import in_thread
from blixard.aiokit.tasks import spawn
from blixard.daemon.cluster.timekeeping import unix_ms
from blixard.model.errors import BlixardError, Code
from blixard.security.pki import NodeCredentials

_log = structlog.get_logger(__name__)

CHECK_SECONDS = 6 * 3600.0
"""Check interval. Ample, because a one-year certificate is renewed with a third left."""
SET_SECONDS = 60.0
"""A wall clock jump larger than this means that the clock was set."""
VOTE_SECONDS = 5.0
"""Maximum delay before a new voter requests the CA key."""

Ask = Callable[[], Awaitable[NodeCredentials]]


class Ensure(Protocol):
    """Loads the credentials and issues any that are due; `anew` forces a new certificate."""

    def __call__(self, *, anew: bool = False) -> NodeCredentials: ...


class Renewal:
    """Checks periodically whether the certificate is due for renewal, and installs the new one.

    `held` is the credentials in use.

    :param ensure: blocking.
    :param adopt: installs a new certificate for new connections.
    :param ask: requests a certificate from another member if this node cannot issue it.
    :param votes: whether this node is a voter, which must have the CA key.
    :param now_ms: Unix time. A clock jump triggers a check, because a certificate issued while the
        clock was ahead is not valid yet.
    """

    def __init__(
        self,
        held: NodeCredentials,
        ensure: Ensure,
        adopt: Callable[[NodeCredentials], None],
        *,
        on_failure: Callable[[BaseException], None],
        ask: Ask,
        votes: Callable[[], bool],
        every_seconds: float = CHECK_SECONDS,
        now_ms: Callable[[], int] = unix_ms,
    ) -> None:
        self.held = held
        self._ensure = ensure
        self._adopt = adopt
        self._ask = ask
        self._votes = votes
        self._on_failure = on_failure
        self._every_seconds = every_seconds
        self._now_ms = now_ms
        self._one = asyncio.Lock()
        self._bell = asyncio.Event()
        self._task: asyncio.Task[None] | None = None
        self._asked: asyncio.Task[NodeCredentials | BlixardError] | None = None

    def start(self) -> None:
        """Start the periodic checks."""
        self._task = spawn(
            self._run(now=bool(self.held.due)), name="renewal", on_failure=self._on_failure
        )

    def look(self) -> None:
        """Trigger a check now, for example because the host's names changed."""
        self._bell.set()

    async def close(self) -> None:
        """Stop the checks and any running renewal."""
        if tasks := {task for task in (self._task, self._asked) if task is not None}:
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)

    async def _run(self, *, now: bool) -> None:
        if now:
            await self.check()
        loop = asyncio.get_running_loop()
        due, clock = loop.time() + self._every_seconds, self._now_ms() / 1000 - loop.time()
        while True:
            with suppress(TimeoutError):
                async with asyncio.timeout(min(self._every_seconds, VOTE_SECONDS)):
                    await self._bell.wait()
            before, clock = clock, self._now_ms() / 1000 - loop.time()
            rung = self._bell.is_set() or abs(clock - before) > SET_SECONDS
            self._bell.clear()
            if rung or loop.time() >= due or (self._votes() and not self.held.signs):
                await self.check()
                due = loop.time() + self._every_seconds

    async def check(self) -> None:
        """Renew the certificate if it is due. Errors are logged; the next check retries."""
        try:
            await self._look()
        except BlixardError as error:
            _log.error("failed to renew the node's certificate", error=str(error))

    async def renew(self) -> NodeCredentials:
        """Renew the certificate now. Concurrent callers share one renewal.

        Cancelling the caller does not cancel the renewal: a certificate that was written to disk
        must also be put to use.

        :raises BlixardError: on failure; the old certificate stays in use.
        """
        if self._asked is None or self._asked.done():
            self._asked = spawn(
                self._renewed(), name="renewal on request", on_failure=self._on_failure
            )
        result = await asyncio.shield(self._asked)
        if isinstance(result, BlixardError):
            raise result
        return result

    async def _renewed(self) -> NodeCredentials | BlixardError:
        try:
            return await self._look(anew=True)
        except BlixardError as error:
            return error
        except asyncio.CancelledError:  # only `close` cancels this task
            return BlixardError(Code.UNAVAILABLE, "the node is stopping")

    async def _look(self, *, anew: bool = False) -> NodeCredentials:
        async with self._one:
            found = self._use(await in_thread(partial(self._ensure, anew=anew)))
            if found.due or (self._votes() and not found.signs):
                found = self._use(await self._ask())
            return found

    def _use(self, found: NodeCredentials) -> NodeCredentials:
        before, self.held = self.held, found
        if found.cert_pem != before.cert_pem:
            self._adopt(found)
            _log.info(
                "renewed the node's certificate",
                reason=found.issued,
                not_after=found.not_after.isoformat(),
            )
        return found
