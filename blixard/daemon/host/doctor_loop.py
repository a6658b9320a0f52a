"""Runs ``blixard doctor`` periodically, so that a fault in the host's setup becomes a problem."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Awaitable, Callable, Collection

import structlog

from blixard.model.problem import HOST_CHECKS
from blixard.model.requests.problem import FailedCheck
from blixard.observability.redaction import redact_text

_log = structlog.get_logger(__name__)

FIRST_CHECK_SECONDS = 120.0
"""Lets a boot or an installation complete first."""
CHECK_SECONDS = 3600.0
RECHECK_SECONDS = 600.0


def failed_checks(output: str, ignored: Collection[str]) -> tuple[FailedCheck, ...]:
    """Return the failed `HOST_CHECKS` in doctor's JSON output, which warnings may follow.

    :raises ValueError: if the output does not begin with JSON.
    """
    findings, _ = json.JSONDecoder().raw_decode(output)
    return tuple(
        FailedCheck(name=name, message=redact_text(found["message"]), remedy=found["remedy"])
        for found in findings
        if (name := found["check"]) in HOST_CHECKS
        and name not in ignored
        and found["level"] != "ok"
    )


class DoctorLoop:
    """`failed` is None until the first run has ended."""

    def __init__(self, run_doctor: Callable[[], Awaitable[str]], ignored: Collection[str]) -> None:
        self._run_doctor, self._ignored = run_doctor, ignored
        self.failed: tuple[FailedCheck, ...] | None = None

    async def run(self) -> None:
        """Run until cancelled."""
        await asyncio.sleep(FIRST_CHECK_SECONDS)
        while True:
            try:
                self.failed = failed_checks(await self._run_doctor(), self._ignored)
            except (OSError, ValueError) as error:  # such as a timeout while libvirtd hangs
                _log.warning("failed to check the host", error=repr(error))
                self.failed = self.failed or ()
            await asyncio.sleep(RECHECK_SECONDS if self.failed else CHECK_SECONDS)
