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
"""The interval between checks.

A certificate is valid for a year and is renewed four months before it expires, so a few checks per
day are enough.
"""
CLOCK_STEP_SECONDS = 60.0
"""A wall clock jump larger than this means that the clock was set."""
VOTER_CHECK_SECONDS = 5.0
"""Maximum delay before a node that has become a Raft voter requests the cluster's CA key."""

CertificateRequester = Callable[[], Awaitable[NodeCredentials]]


class CredentialsLoader(Protocol):
    """Loads the node's credentials, and issues a new certificate if renewal is due.

    With `force_new`, a new certificate is issued even if renewal is not due.
    """

    def __call__(self, *, force_new: bool = False) -> NodeCredentials: ...


class CertificateRenewer:
    """Checks periodically whether the certificate is due for renewal, and installs the new one.

    `current` holds the credentials in use.

    :param load_credentials: loads the credentials from disk. It blocks, so it runs in a thread.
    :param on_renewed: installs a new certificate for new connections.
    :param request_from_voter: requests a certificate from a voter. Used if this node lacks the CA
        key and so cannot issue its own certificate.
    :param is_voter: whether this node is a voter, which must have the CA key.
    :param now_ms: returns Unix time in milliseconds. A jump of this clock triggers a check, because
        setting the clock back can put the start of the certificate's validity in the future.
    """

    def __init__(
        self,
        current: NodeCredentials,
        load_credentials: CredentialsLoader,
        on_renewed: Callable[[NodeCredentials], None],
        *,
        on_failure: Callable[[BaseException], None],
        request_from_voter: CertificateRequester,
        is_voter: Callable[[], bool],
        interval_seconds: float = CHECK_SECONDS,
        now_ms: Callable[[], int] = unix_ms,
    ) -> None:
        self.current = current
        self._load_credentials = load_credentials
        self._on_renewed = on_renewed
        self._request_from_voter = request_from_voter
        self._is_voter = is_voter
        self._on_failure = on_failure
        self._interval_seconds = interval_seconds
        self._now_ms = now_ms
        self._lock = asyncio.Lock()
        self._wakeup = asyncio.Event()
        self._task: asyncio.Task[None] | None = None
        self._renewal_task: asyncio.Task[NodeCredentials | BlixardError] | None = None

    def start(self) -> None:
        """Start the periodic checks."""
        self._task = spawn(
            self._run(check_now=bool(self.current.renewal_reason)),
            name="renewal",
            on_failure=self._on_failure,
        )

    def wake(self) -> None:
        """Trigger a check now, for example because the host's names changed."""
        self._wakeup.set()

    async def close(self) -> None:
        """Stop the checks and any running renewal."""
        if tasks := {task for task in (self._task, self._renewal_task) if task is not None}:
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)

    async def _run(self, *, check_now: bool) -> None:
        if check_now:
            await self.check()
        loop = asyncio.get_running_loop()
        due, clock_offset = (
            loop.time() + self._interval_seconds,
            self._now_ms() / 1000 - loop.time(),
        )
        while True:
            with suppress(TimeoutError):
                async with asyncio.timeout(min(self._interval_seconds, VOTER_CHECK_SECONDS)):
                    await self._wakeup.wait()
            previous_offset, clock_offset = clock_offset, self._now_ms() / 1000 - loop.time()
            is_triggered = (
                self._wakeup.is_set() or abs(clock_offset - previous_offset) > CLOCK_STEP_SECONDS
            )
            self._wakeup.clear()
            if (
                is_triggered
                or loop.time() >= due
                or (self._is_voter() and not self.current.has_ca_key)
            ):
                await self.check()
                due = loop.time() + self._interval_seconds

    async def check(self) -> None:
        """Renew the certificate if it is due. Errors are logged; the next check retries."""
        try:
            await self._refresh()
        except BlixardError as error:
            _log.error("failed to renew the node's certificate", error=str(error))

    async def renew(self) -> NodeCredentials:
        """Renew the certificate now. Concurrent callers share one renewal.

        Cancelling the caller does not cancel the renewal. An interrupted renewal could leave the
        new certificate on disk while the listeners keep presenting the old certificate.

        :raises BlixardError: on failure; the old certificate stays in use.
        """
        if self._renewal_task is None or self._renewal_task.done():
            self._renewal_task = spawn(
                self._try_renew(), name="renewal on request", on_failure=self._on_failure
            )
        result = await asyncio.shield(self._renewal_task)
        if isinstance(result, BlixardError):
            raise result
        return result

    async def _try_renew(self) -> NodeCredentials | BlixardError:
        try:
            return await self._refresh(force_new=True)
        except BlixardError as error:
            return error
        except asyncio.CancelledError:  # only `close` cancels this task
            return BlixardError(Code.UNAVAILABLE, "the node is stopping")

    async def _refresh(self, *, force_new: bool = False) -> NodeCredentials:
        async with self._lock:
            credentials = self._install(
                await in_thread(partial(self._load_credentials, force_new=force_new))
            )
            if credentials.renewal_reason or (self._is_voter() and not credentials.has_ca_key):
                credentials = self._install(await self._request_from_voter())
            return credentials

    def _install(self, credentials: NodeCredentials) -> NodeCredentials:
        before, self.current = self.current, credentials
        if credentials.cert_pem != before.cert_pem:
            self._on_renewed(credentials)
            _log.info(
                "renewed the node's certificate",
                reason=credentials.issue_reason,
                not_after=credentials.not_after.isoformat(),
            )
        return credentials
