"""Sends one renewal of a node's lease: to the leader, and if that stalls, through other members."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass

import structlog

from blixard.aiokit.watermark import Watch
from blixard.guard.messages import WatchdogRequest
from blixard.model.errors import BlixardError
from blixard.model.replicated.commands import Body
from blixard.model.replicated.ha import RenewLease
from blixard.model.replicated.records import Outcome
from blixard.state.cluster import ClusterState

_log = structlog.get_logger(__name__)

RENEWALS_PER_LEASE = 6


@dataclass(frozen=True, kw_only=True)
class LeasePorts:
    """The dependencies and settings of a node's lease loop.

    `renew_through(member, renewal)` has another member propose the renewal, and raises BlixardError
    unless the renewal was applied. `has_watchdog` returns whether the configured device exists.
    `on_renewal` is called with ``direct``, ``forwarded`` or ``failed``. `needs_voters` is false if
    the log is in etcd, which has its own quorum. `has_only_own_guests` returns whether a reset
    would end no foreign guest, which the state may show late. `boot_id` identifies the host's boot.
    """

    node: str
    state: Callable[[], ClusterState]
    watch: Watch
    read_index: Callable[[], Awaitable[int]]
    propose: Callable[[Body], Awaitable[Outcome]]
    renew_through: Callable[[str, RenewLease], Awaitable[None]]
    now_ms: Callable[[], int]
    lease_seconds: float
    watchdog: WatchdogRequest
    has_watchdog: Callable[[], bool]
    on_renewal: Callable[[str], None] = lambda result: None
    needs_voters: bool = True
    has_only_own_guests: Callable[[], bool] = lambda: True
    watchdog_extra_seconds: int = 0
    boot_id: str = ""

    @property
    def renewal_seconds(self) -> float:
        """The time between two renewals."""
        return self.lease_seconds / RENEWALS_PER_LEASE


async def send_renewal(
    ports: LeasePorts,
    renewal: RenewLease,
    *,
    may_forward: Callable[[], bool],
    on_direct: Callable[[], None],
    on_forwarded: Callable[[], None],
) -> None:
    """Try to commit the renewal, for at most the duration of a lease.

    :param may_forward: returns whether other members may be asked.
    :param on_direct: called once this node has applied the renewal. This node has then applied
        every earlier command too.
    :param on_forwarded: called once another member has applied the renewal. This node's state may
        then be stale.
    """
    result = "failed"

    async def propose() -> None:
        nonlocal result
        try:
            outcome = await ports.propose(renewal)
        except BlixardError as error:
            _log.debug("failed to renew the lease", error=str(error))
            return
        forwarding.cancel()
        if outcome.code is not None:
            _log.warning("the renewal of the lease was refused", reason=outcome.message)
            return
        result = "direct"
        on_direct()

    async def renew_through(member: str) -> None:
        nonlocal result
        with suppress(BlixardError):
            await ports.renew_through(member, renewal)
            result = "forwarded"
            on_forwarded()
            forwarding.cancel()

    async def forward() -> None:
        await asyncio.sleep(ports.renewal_seconds / 2)
        # Ask one member after the other, so that one renewal rarely adds several log entries. An
        # unanswered request stays open, because a commit on slow disks can take most of a lease.
        async with asyncio.TaskGroup() as requests:
            for member in ports.state().voters():
                if member.name != ports.node and may_forward():
                    request = requests.create_task(renew_through(member.name))
                    await asyncio.wait([request], timeout=ports.renewal_seconds / 2)

    with suppress(TimeoutError):
        async with asyncio.timeout(ports.lease_seconds), asyncio.TaskGroup() as tasks:
            forwarding = tasks.create_task(forward())
            tasks.create_task(propose())
    ports.on_renewal(result)
