"""Defines the login to a BMC, and runs the programs that use the login."""

from __future__ import annotations

import asyncio
import os
import shutil
import signal
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import NamedTuple

from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.bmc import BmcSettings, FenceAgent

PROGRAM_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin"
_DEFAULT_PORTS = {FenceAgent.REDFISH: 443, FenceAgent.IPMILAN: 623}
_MESSAGE_LENGTH_MAX = 300


@dataclass(frozen=True)
class Login:
    """A BMC's settings and decrypted password. ``repr`` omits the password."""

    settings: BmcSettings
    password: str = field(repr=False)

    @property
    def port(self) -> int:
        """The BMC's port."""
        return self.settings.port or _DEFAULT_PORTS[self.settings.agent]

    @property
    def url_host(self) -> str:
        """The BMC's address as it appears in a URL."""
        address = self.settings.address
        return f"[{address}]" if ":" in address else address

    def error(self, detail: str) -> BlixardError:
        """Return the error for a failed BMC request. `detail` is untrusted and is sanitized."""
        text = " ".join(detail.replace(self.password, "***").split())
        text = "".join(filter(str.isprintable, text))[:_MESSAGE_LENGTH_MAX]
        return BlixardError(Code.UNAVAILABLE, f"BMC {self.settings.address}: {text}")


class Finished(NamedTuple):
    """The exit code and the output of a program."""

    code: int
    stdout: str
    stderr: str


async def run_program(
    login: Login,
    command: Sequence[str],
    *,
    timeout_seconds: float,
    timeout_hint: str = "",
    stdin: str = "",
    environment: Mapping[str, str] | None = None,
) -> Finished:
    """Run a program from the system's directories.

    The daemon's environment is not inherited, so its proxy variables cannot send the BMC's password
    through an HTTP proxy.

    :raises BlixardError: UNAVAILABLE if the program is missing or does not finish in time.
    """
    name, *arguments = command
    if (program := shutil.which(name, path=PROGRAM_PATH)) is None:
        raise login.error(f"{name} is not installed: install it on every voter")
    try:
        process = await asyncio.create_subprocess_exec(
            program,
            *arguments,
            stdin=asyncio.subprocess.PIPE,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.PIPE,
            env={"PATH": PROGRAM_PATH, "LC_ALL": "C", **(environment or {})},
            start_new_session=True,
        )
    except OSError as error:
        raise login.error(f"cannot run {name}: {error.strerror}") from error
    try:
        async with asyncio.timeout(timeout_seconds):
            stdout, stderr = await process.communicate(stdin.encode())
    except TimeoutError:
        hint = f": {timeout_hint}" if timeout_hint else ""
        raise login.error(f"no response within {timeout_seconds:g} s{hint}") from None
    finally:
        if process.returncode is None:
            # Kill the whole process group, so that no child cuts the power after this call has
            # failed.
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            await process.wait()
    assert process.returncode is not None
    return Finished(
        process.returncode, stdout.decode(errors="replace"), stderr.decode(errors="replace")
    )
