"""Talks to a BMC over IPMI 2.0, with ipmitool.

The fence agent fence_ipmilan runs the same commands. That agent is not used, because it passes the
password to ipmitool as an argument, which every user of the host can read.
"""

from __future__ import annotations

import asyncio
import re
from contextlib import suppress

from blixard.bmc.login import Finished, Login, run_program

_ID = re.compile(r"^\s*(?:System GUID|Product Serial)\s*:(.*)$", re.MULTILINE)
_POWER = re.compile(r"^Chassis Power is (on|off)$", re.MULTILINE)
_POLL_SECONDS = 1.0
_CIPHER_HINT = (
    "if the BMC is reachable, set its cipher suite (--cipher-suite 3 or 17), because some BMCs "
    "ignore ipmitool's query for the suites"
)


async def read_ids(login: Login, timeout_seconds: float) -> list[str]:
    """Return the host's UUID and serial number, as far as the BMC reports them."""
    results = [
        await _run(login, command, timeout_seconds / 2) for command in ("mc guid", "fru print 0")
    ]
    # Many BMCs support only one of the two commands.
    if all(result.code for result in results):
        raise _command_error(login, results[0])
    return [value for result in results for value in _ID.findall(result.stdout)]


async def is_on(login: Login, timeout_seconds: float) -> bool:
    """Return whether the host has power. Raises UNAVAILABLE without a definite answer."""
    finished = await _run(login, "chassis power status", timeout_seconds)
    if finished.code or (answer := _POWER.search(finished.stdout)) is None:
        raise _command_error(login, finished)
    return answer[1] == "on"


async def power_off(login: Login, timeout_seconds: float, wait_seconds: float) -> None:
    """Send the command to cut the power, and wait for up to `wait_seconds` until it is off."""
    finished = await _run(login, "chassis power off", timeout_seconds, level="OPERATOR")
    if finished.code:
        raise _command_error(login, finished)
    with suppress(TimeoutError):
        async with asyncio.timeout(wait_seconds):
            while await is_on(login, timeout_seconds):  # noqa: ASYNC110 - a BMC sends no event
                await asyncio.sleep(_POLL_SECONDS)
            return
    raise login.error(f"the host is still on {wait_seconds:g} s after the command to power it off")


async def _run(login: Login, command: str, timeout_seconds: float, level: str = "USER") -> Finished:
    settings = login.settings
    cipher = ["-C", str(settings.cipher_suite)] if settings.cipher_suite else []
    return await run_program(
        login,
        [
            *("ipmitool", "-I", "lanplus", "-H", settings.address, "-p", str(login.port)),
            *("-U", settings.username, "-E", "-L", level, *cipher, *command.split()),
        ],
        timeout_seconds=timeout_seconds,
        timeout_hint="" if cipher else _CIPHER_HINT,
        environment={"IPMI_PASSWORD": login.password},
    )


def _command_error(login: Login, finished: Finished) -> Exception:
    return login.error(finished.stderr or f"ipmitool gave no answer (exit code {finished.code})")
