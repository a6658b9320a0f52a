"""Checks that a BMC belongs to a host, and confirms that the host is off."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import NamedTuple

from blixard.bmc import fence_agents, identity
from blixard.bmc.login import Login
from blixard.model.errors import BlixardError
from blixard.model.replicated.bmc import BmcState


class CheckResult(NamedTuple):
    """The result of `check`. `hardware_id` is set for a verified BMC, and `message` otherwise."""

    state: BmcState
    message: str = ""
    hardware_id: str = ""


async def check(login: Login, host_ids: Sequence[str]) -> CheckResult:
    """Check that the BMC belongs to a host that is known to be running.

    The BMC must report one of the `host_ids` (the host's UUID and serial number), and must report
    that the power is on.
    """
    if not host_ids:
        return CheckResult(
            BmcState.MISMATCH,
            "the host's firmware reports no UUID or serial number: set node.hardware_id on the "
            "host to the ID that its BMC reports",
        )
    try:
        reported_ids, is_on = await _read(login)
    except BlixardError as error:
        return CheckResult(BmcState.UNREACHABLE, error.message)
    if not (hardware_id := identity.matching_id(host_ids, reported_ids)):
        return CheckResult(BmcState.MISMATCH, _describe_mismatch(host_ids, reported_ids))
    if not is_on:
        return CheckResult(BmcState.MISMATCH, "the BMC reports that the running host is off")
    return CheckResult(BmcState.VERIFIED, hardware_id=hardware_id)


async def is_off(login: Login, hardware_id: str) -> bool:
    """Return whether the host with this ID is off.

    The BMC must still report this ID, because its network address may have been reassigned to
    another host's BMC since `check` ran.

    :raises BlixardError: UNAVAILABLE if the BMC gives no answer, or belongs to another host.
    """
    reported_ids, is_on = await _read(login)
    if not identity.matching_id([hardware_id], reported_ids):
        raise login.error(_describe_mismatch([hardware_id], reported_ids))
    return not is_on


async def _read(login: Login) -> tuple[tuple[str, ...], bool]:
    """Return the IDs and whether the power is on. A BMC is slow, so both are read concurrently."""
    reported_ids, is_on = await asyncio.gather(
        identity.bmc_ids(login), fence_agents.is_on(login), return_exceptions=True
    )
    # If both reads fail, raise the error of the ID query. That error is more specific, because a
    # fence agent does not report the HTTP status.
    if isinstance(reported_ids, BaseException):
        raise reported_ids
    if isinstance(is_on, BaseException):
        raise is_on
    return reported_ids, is_on


def _describe_mismatch(host_ids: Sequence[str], reported_ids: Sequence[str]) -> str:
    return (
        f"the BMC reports {' and '.join(reported_ids) or 'no UUID or serial number'}, but the "
        f"host has {' and '.join(host_ids)}: correct the BMC's address or system URI"
    )
