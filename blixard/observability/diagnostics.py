"""Collects the files that describe a host in a support archive, and redacts them.

Secrets stay out mainly through the choice of sources: no key file, environment variable, user-data
or console log is read. Redaction covers the secrets that other programs write to their logs.
"""

from __future__ import annotations

import asyncio
import os
import platform
import sys
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from blixard import __version__, syscalls
from blixard.observability.redaction import redact_text

PROGRAM_TIMEOUT_SECONDS = 60.0
FILE_BYTES_MAX = 512 * 1024
"""Keeps all files of a node within one message between nodes."""

_DOCTOR_TIMEOUT_SECONDS = 120.0
_EXIT_TIMEOUT_SECONDS = 5.0
_JOURNALCTL = ("journalctl", "--no-pager", "--utc", "--output=short-iso-precise", "--lines=2000")
_JOURNALS = {
    "journal-blixard.log": ("--unit=blixardd", "--unit=blixard-guard", "--unit=blixard-relay"),
    # At lower priorities, libvirt logs the commands and files that are sent to guest agents.
    "journal-libvirt.log": ("--unit=libvirtd", "--unit=virtqemud", "--priority=warning"),
    # Unlike --dmesg, this match includes the boot before a watchdog reset.
    "journal-kernel.log": ("_TRANSPORT=kernel", "--priority=warning"),
}
_LISTINGS = {
    "addresses.txt": ("ip", "-details", "-statistics", "address"),
    "routes.txt": ("ip", "route", "show", "table", "all"),
    "bridge-vlans.txt": ("bridge", "vlan", "show"),
    "bridge-forwarding.txt": ("bridge", "fdb", "show"),
    "nftables.txt": ("nft", "list", "ruleset"),
    # Unlike df, this reads no file system, and so does not wait for a mount that hangs.
    "mounts.txt": ("cat", "/proc/self/mounts"),
}
VERIFY_REPORT = Path("/var/log/blixard-verify.json")
"""Written by the role blixard.core.verify."""
QEMU_LOGS = Path("/var/log/libvirt/qemu")
_QEMU_LOGS_MAX = 25


@dataclass
class Diagnostics:
    """The collected texts, and the reason for each missing text, by file name."""

    files: dict[str, str] = field(default_factory=dict)
    errors: dict[str, str] = field(default_factory=dict)

    def add(self, name: str, text: str) -> None:
        """Add a redacted text. A long text loses its first lines."""
        # Redact first, because a secret without its beginning cannot be recognized.
        content = redact_text(text).encode(errors="replace")
        if len(content) > FILE_BYTES_MAX:
            content = b"[truncated]\n" + content[-FILE_BYTES_MAX:].partition(b"\n")[2]
        self.files[name] = content.decode()

    async def add_output(self, name: str, *command: str, stdin: str = "") -> None:
        """Add a program's output, or the reason why the program gave no output."""
        try:
            async with asyncio.timeout(PROGRAM_TIMEOUT_SECONDS):
                self.add(name, await _output_of(command, stdin))
        except TimeoutError:
            self.errors[name] = f"timed out after {PROGRAM_TIMEOUT_SECONDS:g} s"
        except OSError as error:
            self.errors[name] = redact_text(f"{command[0]}: {error.strerror or error}")


async def collect_host(endpoint: str | None, settings: str = "") -> Diagnostics:
    """Collect the host's versions, checks, journals, network and mounts. Needs no daemon.

    :param settings: the TOML text that doctor checks instead of the settings file.
    """
    collected = Diagnostics()
    collected.add("versions.txt", await asyncio.to_thread(_versions))
    doctor = _doctor_command(endpoint, settings)
    await asyncio.gather(
        collected.add_output("doctor.txt", *doctor, stdin=settings),
        *(collected.add_output(name, *_JOURNALCTL, *match) for name, match in _JOURNALS.items()),
        *(collected.add_output(name, *command) for name, command in _LISTINGS.items()),
    )
    if await asyncio.to_thread(VERIFY_REPORT.exists):
        await collected.add_output("verify.json", "cat", str(VERIFY_REPORT))
    return collected


async def doctor_json(endpoint: str, settings: str) -> str:
    """Return the output of ``blixard doctor --output json``. See `collect_host`.

    :raises OSError: if doctor gives no output in time.
    """
    async with asyncio.timeout(_DOCTOR_TIMEOUT_SECONDS):
        return await _output_of((*_doctor_command(endpoint, settings), "--output=json"), settings)


def _doctor_command(endpoint: str | None, settings: str) -> list[str]:
    # The checks run in their own process, which can be killed if libvirt or a mount hangs.
    doctor = [sys.executable, "-P", "-m", "blixard.cli", "doctor", "--no-probe"]
    if endpoint:
        doctor += ["--endpoint", endpoint]
    if settings:
        doctor += ["--config", "/dev/stdin"]
    return doctor


async def add_qemu_logs(collected: Diagnostics, vm_names: Iterable[str]) -> None:
    """Add the ends of the VMs' most recent logs. Other domains may have secrets in their logs."""
    if logs := await asyncio.to_thread(_newest_qemu_logs, vm_names):
        await collected.add_output("qemu.log", "tail", "--verbose", "--lines=150", *logs)


def _newest_qemu_logs(vm_names: Iterable[str]) -> list[str]:
    changed_at = {}
    for path in (QEMU_LOGS / f"{name}.log" for name in vm_names):
        with suppress(OSError):  # The VM has never run on this host.
            changed_at[str(path)] = path.stat().st_mtime
    return sorted(changed_at, key=changed_at.__getitem__)[-_QEMU_LOGS_MAX:]


async def _output_of(command: tuple[str, ...], stdin: str) -> str:
    """Return the output even of a program that fails, as doctor does when it finds a fault."""
    # With uvloop a pipe is a socket, which the program could not open as /dev/stdin. A file in
    # memory can be opened, and can be written even if the disk is full.
    with os.fdopen(syscalls.memfd_create("stdin"), "w+b") as file:
        file.write(stdin.encode())
        file.seek(0)
        process = await asyncio.create_subprocess_exec(
            *command,
            stdin=file,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.PIPE,
            env={name: value for name, value in os.environ.items() if name != "NOTIFY_SOCKET"},
        )
    try:
        streams = await process.communicate()
    finally:
        with suppress(ProcessLookupError):
            process.kill()
        with suppress(TimeoutError):  # a process on a hung mount does not exit
            await asyncio.wait_for(process.wait(), _EXIT_TIMEOUT_SECONDS)
    output, errors = (data.decode(errors="replace") for data in streams)
    if process.returncode and not output:
        raise OSError(errors.strip() or f"exit status {process.returncode}")
    return output + errors


def _versions() -> str:
    from importlib.metadata import distributions  # noqa: PLC0415 - slow to import

    lines = [f"blixard {__version__}", f"Python {platform.python_version()}"]
    with suppress(OSError):
        lines.append(platform.freedesktop_os_release()["PRETTY_NAME"])
    lines += [f"{platform.system()} {platform.release()} {platform.machine()}", ""]
    lines += sorted({f"{package.name}=={package.version}" for package in distributions()})
    return "\n".join(lines) + "\n"
