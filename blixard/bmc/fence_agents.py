"""Reads and cuts a host's power: with the ClusterLabs agent fence_redfish, or through `ipmi`.

The agent reads its options from standard input. Some options run other programs or write files.
The options are therefore built here from validated settings, and a caller cannot add options.
"""

from __future__ import annotations

import tempfile
from contextlib import ExitStack

from blixard.bmc import ipmi
from blixard.bmc.login import Finished, Login, run_program
from blixard.model.replicated.bmc import FenceAgent

STATUS_TIMEOUT_SECONDS = 20.0
POWER_OFF_WAIT_SECONDS = 20
"""How long the agent waits for the power to go off."""
_STATUS_ANSWERS = {(0, "Status: ON"): True, (2, "Status: OFF"): False}
"""Whether the power is on, by the agent's exit code and output.

The exit code alone is not enough, because 2 also means that the agent rejected its options.
"""


async def is_on(login: Login) -> bool:
    """Return whether the BMC reports that the host has power.

    :raises BlixardError: UNAVAILABLE without a definite answer.
    """
    if login.settings.agent is FenceAgent.IPMILAN:
        return await ipmi.is_on(login, STATUS_TIMEOUT_SECONDS)
    finished = await _run(login, "status", STATUS_TIMEOUT_SECONDS)
    answer = _STATUS_ANSWERS.get((finished.code, finished.stdout.strip()))
    if answer is None:
        raise login.error(_describe_failure(finished))
    return answer


async def power_off(login: Login) -> None:
    """Cut the host's power.

    :raises BlixardError: UNAVAILABLE if the agent fails.
    """
    if login.settings.agent is FenceAgent.IPMILAN:
        await ipmi.power_off(login, STATUS_TIMEOUT_SECONDS, POWER_OFF_WAIT_SECONDS)
        return
    finished = await _run(login, "off", STATUS_TIMEOUT_SECONDS + POWER_OFF_WAIT_SECONDS)
    if finished.code:
        raise login.error(_describe_failure(finished))


def agent_input(login: Login, action: str) -> str:
    """Return the agent's standard input.

    Each value is quoted, because the agent removes one pair of quotes from each value.
    """
    settings = login.settings
    options = {
        "action": action,
        "ipport": str(login.port),
        "username": settings.username,
        "password": login.password,
        "power_timeout": str(POWER_OFF_WAIT_SECONDS),
        "ip": login.url_host,
        # Without the system's URI, the agent picks the last system that the BMC lists.
        "systems_uri": settings.system_uri,
    }
    if settings.insecure:  # The agent treats any value of this option as true.
        options["ssl_insecure"] = "1"
    return "".join(f'{name}="{value}"\n' for name, value in options.items())


async def _run(login: Login, action: str, timeout_seconds: float) -> Finished:
    environment = {}
    with ExitStack() as stack:
        if login.settings.ca_certificate:
            try:
                file = stack.enter_context(tempfile.NamedTemporaryFile(buffering=0))
                file.write(login.settings.ca_certificate.encode())
            except OSError as error:
                raise login.error(f"cannot store the CA certificate: {error}") from error
            environment["REQUESTS_CA_BUNDLE"] = file.name  # fence_redfish has no option for a CA
        return await run_program(
            login,
            ["fence_redfish"],
            timeout_seconds=timeout_seconds,
            stdin=agent_input(login, action),
            environment=environment,
        )


def _describe_failure(finished: Finished) -> str:
    lines = [line.partition("ERROR: ")[2] for line in finished.stderr.splitlines()]
    return next(filter(None, lines), f"the fence agent exited with code {finished.code}")
