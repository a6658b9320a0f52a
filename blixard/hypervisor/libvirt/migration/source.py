"""Runs and monitors a live migration on the source.

The migration call and the monitoring calls use separate connections, because libvirt 9.0 can delay
other replies on the migration's connection until the migration ends.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import suppress
from functools import partial
from typing import Any, TypeVar

import libvirt
import structlog
from msgspec.structs import replace

from blixard.aiokit.tasks import spawn
from blixard.hypervisor.contract.migration import Pace, Sent, Stage
from blixard.hypervisor.host.keyed_queue import uninterrupted
from blixard.hypervisor.libvirt.connection.dedicated import over_its_own
from blixard.hypervisor.libvirt.connection.errors import RETRY_AFTER_SECONDS, translate
from blixard.hypervisor.libvirt.connection.event_loop import ensure_event_loop
from blixard.hypervisor.libvirt.connection.handle import Line
from blixard.hypervisor.libvirt.connection.threads import CallThreads
from blixard.hypervisor.libvirt.connection.timeouts import answer_of
from blixard.hypervisor.libvirt.migration import live
from blixard.hypervisor.libvirt.migration.progress import Figures, Limits, Patience, Workload, sent
from blixard.model.errors import BlixardError, Code

LOOK_SECONDS = 0.5
"""Polling interval, because libvirt has no event for migration progress."""

ABORT_AGAIN_SECONDS = 0.2

BESIDE_SECONDS = 2.0
"""The most that the `at_switch` task may add to the downtime."""

T = TypeVar("T")

_SWITCHES = (libvirt.VIR_DOMAIN_EVENT_SUSPENDED, libvirt.VIR_DOMAIN_EVENT_SUSPENDED_MIGRATED)
_BROKE = {
    libvirt.VIR_ERR_INTERNAL_ERROR,
    libvirt.VIR_ERR_OPERATION_FAILED,
    libvirt.VIR_ERR_SYSTEM_ERROR,
    libvirt.VIR_ERR_NO_DOMAIN,
}
"""libvirt's error codes for the loss of either QEMU process or of the connection between them.

NO_DOMAIN comes from a target that has given up the migration.
"""
_GENERAL = {Code.INTERNAL, Code.FAILED_PRECONDITION, Code.NOT_FOUND}

_log = structlog.get_logger(__name__)


def is_aborted(error: libvirt.libvirtError) -> bool:
    """Return whether a migration was aborted on request before the guest left the source.

    An abort during the switchover has no dedicated error code: QEMU rejects migrate-continue.
    """
    code = error.get_error_code()
    at_the_switch = code == libvirt.VIR_ERR_INTERNAL_ERROR and "migrate-continue" in str(error)
    return code == libvirt.VIR_ERR_OPERATION_ABORTED or at_the_switch


class Departure:
    """One attempt at a live migration. Call `run` once.

    :param move: the blocking migration call, which is given a virConnect and the limits, and
        returns when the guest has left.
    :param told: receives progress reports.
    :param at_switch: runs concurrently with the switchover, once the guest is paused.
    :param why_unresponsive: why the guest's QEMU hangs; '' if it does not. Never waits for QEMU.
    :param timeout_seconds: the timeout for monitoring calls. The migration itself has no timeout
        while those calls succeed.
    """

    def __init__(
        self,
        uri: str,
        uuid: str,
        move: Callable[[Any, Limits], None],
        pace: Pace,
        told: Callable[[Sent], None],
        *,
        workload: Workload,
        at_switch: Callable[[], Coroutine[Any, Any, None]],
        why_unresponsive: Callable[[], Awaitable[str]],
        timeout_seconds: float,
    ) -> None:
        self._uri = uri
        self._at_switch = at_switch
        self._why_unresponsive = why_unresponsive
        self._beside: asyncio.Task[None] | None = None
        self._uuid = uuid
        self._move = move
        self._patience = Patience(pace=pace, workload=workload)
        self._limits = Limits(0, 0)
        self._may_begin = asyncio.Event()
        self._told = told
        self._timeout_seconds = timeout_seconds
        self._threads = CallThreads("libvirt-move", 2)
        self._line: Line | None = None
        self._seen = Figures()
        self._sent = Sent(stage=Stage.STARTING)
        self._moving: asyncio.Future[None] | None = None
        self._stopped = False
        self._hopeless = ""

    async def run(self) -> bool:
        """Return True when the guest has migrated, or False if `stop` aborted the migration.

        Raises FAILED_PRECONDITION if the migration does not converge.
        """
        halted = partial(asyncio.get_running_loop().call_soon_threadsafe, self._switch)
        try:
            dial = partial(_dial, self._uri, self._uuid, halted)
            self._line = await self._answer(
                f"open a connection to monitor domain {self._uuid}", dial
            )
            if not self._patience.pace.downtime_ms:
                await self._may_begin.wait()
            if self._stopped:
                return False
            self._limits = limits = self._patience.limits(self._seen)
            move = partial(over_its_own, self._uri, lambda connect: self._move(connect, limits))
            self._moving = asyncio.wrap_future(self._threads.submit(move))
            try:
                await self._follow(self._moving)
            except BaseException:
                self._moving.add_done_callback(_discard_result)
                await uninterrupted(self._give_up())
                raise
            gone = self._outcome(self._moving)
            if gone:
                await asyncio.wait({self._begin_beside()}, timeout=BESIDE_SECONDS)
            return gone
        finally:
            if self._beside is not None:
                self._beside.cancel()
            if self._line is not None:
                self._threads.submit(self._line.hang_up)
            self._threads.stop()

    async def stop(self) -> bool:
        """Abort the migration and wait for the outcome. Return False if it was too late."""
        self._stopped = True
        self._may_begin.set()
        moving = self._moving
        while moving is not None and not moving.done():
            await self._ask(
                "abort the migration of", live.abort
            )  # the job may not have started yet
            await asyncio.wait({moving}, timeout=ABORT_AGAIN_SECONDS)
        return moving is None or moving.exception() is not None

    async def set_pace(self, pace: Pace) -> None:
        """Change the limits. A held migration starts once its allowed downtime is not zero."""
        self._patience = self._patience.at(pace, self._seen)
        if pace.downtime_ms:
            self._may_begin.set()
        await self._limit()

    async def _follow(self, moving: asyncio.Future[None]) -> None:
        """Poll the migration until it ends."""
        while not moving.done():
            await asyncio.wait({moving}, timeout=LOOK_SECONDS)
            if not moving.done():
                await self._look()

    async def _look(self) -> None:
        seen = await self._ask("query the migration progress of", live.look)
        if seen is None or self._beside is not None:
            return  # the guest has left or is switching over: nothing to report or adjust
        now = seen.figures
        self._sent = sent(now, self._seen, memory_bytes=seen.memory_bytes, halted=seen.halted)
        self._told(self._sent)
        self._seen = now
        if not seen.halted:
            self._patience = self._patience.after(now)
            await self._limit()
            await self._share_disk_rate()
            if why := self._patience.why_hopeless(now):
                self._hopeless = why
                await self.stop()

    def _switch(self) -> None:
        """Report the switchover from its event, since a poll may find the guest already gone."""
        if self._beside is None:
            self._begin_beside()
            self._told(replace(self._sent, stage=Stage.SWITCHING))

    def _begin_beside(self) -> asyncio.Task[None]:
        if self._beside is None:
            name = f"switchover task of domain {self._uuid}"
            self._beside = spawn(self._at_switch(), name=name, on_failure=_defect)
        return self._beside

    async def _limit(self) -> None:
        """Apply the bandwidth and downtime limits if they have changed."""
        limits = self._patience.limits(self._seen)
        if limits != self._limits and self._moving is not None:
            self._limits = limits
            _log.info(
                "set the migration limits of domain %s: bandwidth %d MiB/s, downtime %d ms",
                self._uuid,
                *limits[:2],
            )
            change = partial(live.change_limits, limits=limits)
            await self._ask("set the migration limits of", change)

    async def _share_disk_rate(self) -> None:
        """Pass the part of the rate limit that finished disks no longer use to the others."""
        speed, disks = self._patience.pace.mib_per_second, self._patience.workload.disks
        if speed and disks > 1 and self._sent.stage is Stage.DISKS:
            share = partial(live.share_disk_rate, mib_per_second=speed)
            await self._ask("limit the disk transfer rate of", share)

    def _outcome(self, moving: asyncio.Future[None]) -> bool:
        try:
            moving.result()
        except libvirt.libvirtError as error:
            if self._stopped and is_aborted(error):
                if self._hopeless:
                    message = f"the live migration of domain {self._uuid} did not converge"
                    raise BlixardError(
                        Code.FAILED_PRECONDITION, f"{message}: {self._hopeless}"
                    ) from error
                return False
            problem = translate(error, f"migrate domain {self._uuid}")
            if error.get_error_code() in _BROKE and problem.code in _GENERAL:
                raise BlixardError(
                    Code.UNAVAILABLE, problem.message, retry_after=RETRY_AFTER_SECONDS
                ) from error
            raise problem from error
        return True

    async def _give_up(self) -> None:
        """Abort the migration after the caller was cancelled or libvirt stopped responding.

        A hung QEMU cannot abort. Its migration fails once it runs again, because the caller has
        closed the tunnel by then.
        """
        try:
            async with asyncio.timeout(self._timeout_seconds):
                while not (why := await self._why_unresponsive()):
                    with suppress(TimeoutError):
                        async with asyncio.timeout(LOOK_SECONDS):
                            await self.stop()
                            return
        except (BlixardError, TimeoutError) as error:
            why = str(error)
        _log.warning("the migration of domain %s may still be running: %s", self._uuid, why)

    async def _ask(self, operation: str, function: Callable[..., T]) -> T:
        assert self._line is not None, "a running migration has a connection"
        call = partial(self._line.call, partial(function, uuid=self._uuid))
        return await self._answer(f"{operation} domain {self._uuid}", call)

    async def _answer(self, operation: str, function: Callable[[], T]) -> T:
        return await answer_of(
            self._threads.submit(function),
            uri=self._uri,
            operation=operation,
            seconds=self._timeout_seconds,
        )


def _discard_result(moving: asyncio.Future[None]) -> None:
    """Keeps asyncio from logging the error of an abandoned migration as unhandled."""
    moving.exception()


def _defect(error: BaseException) -> None:
    _log.error("unexpected error in the switchover task of a live migration", exc_info=error)


def _dial(uri: str, uuid: str, halted: Callable[[], object]) -> Line:
    """Open a connection that calls `halted` when the guest pauses for the switchover."""
    ensure_event_loop()
    connect = libvirt.open(uri)
    try:
        domain = connect.lookupByUUIDString(uuid)
        event = libvirt.VIR_DOMAIN_EVENT_ID_LIFECYCLE
        callback_id = connect.domainEventRegisterAny(domain, event, _lived, halted)
    except libvirt.libvirtError:
        connect.close()
        raise
    return Line(connect, (callback_id,), lambda: None)


def _lived(
    connect: object, domain: object, event: int, detail: int, halted: Callable[[], object]
) -> None:
    if (event, detail) == _SWITCHES:
        try:
            halted()
        except RuntimeError:
            _log.debug("ignoring a switchover event that arrived after the event loop closed")
