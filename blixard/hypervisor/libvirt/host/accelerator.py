"""Detects whether KVM works by running a tiny guest.

It is not enough that /dev/kvm exists, or even that a vCPU can be created: on some hosts that are
themselves VMs, KVM guests start but never make progress.
"""

from __future__ import annotations

import asyncio
import shutil
import tempfile
import time
from functools import partial
from pathlib import Path

from blixard.hypervisor.contract.backend import Accelerator
from blixard.model.errors import BlixardError, Code

QEMU = "qemu-system-x86_64"
TIMEOUT_SECONDS = 10.0
PHYSICAL_TIMEOUT_SECONDS = 60.0
SLOWER_THAN_TCG = 2
SLACK_SECONDS = 0.5

_EXIT_PORT = 0xF4
_EXIT_VALUE = 0x2A
# QEMU's isa-debug-exit ends the process with the written value doubled, plus one.
_EXIT_STATUS = _EXIT_VALUE << 1 | 1
_CODE = bytes(
    (
        *(0xB0, _EXIT_VALUE),  # mov al, value
        *(0xE6, _EXIT_PORT),  # out port, al
        0xF4,  # hlt
        *(0xEB, 0xFD),  # jmp to the hlt
    )
)
# The BIOS refuses to boot from a disk that is smaller than one cylinder.
_DISK_BYTES = 1 << 20
BOOT_DISK = (_CODE.ljust(510, b"\0") + b"\x55\xaa").ljust(_DISK_BYTES, b"\0")


def cpu_flags() -> frozenset[str]:
    """Return all words in /proc/cpuinfo, which include the CPU flags."""
    return frozenset(Path("/proc/cpuinfo").read_text(errors="replace").split())


async def probe(*, program: str = QEMU, timeout_seconds: float = TIMEOUT_SECONDS) -> Accelerator:
    """Return KVM if a test guest runs on it, and otherwise TCG.

    On some hosts that are themselves VMs, KVM is fifty times slower than TCG. Every virtual host
    therefore runs a test guest on each accelerator concurrently, and rejects KVM if it is much
    slower. A physical host skips the comparison, because KVM would be slower there only by
    chance, for example under load while the host boots.

    :param timeout_seconds: the time limit for each guest on a virtual host.

    Raises FAILED_PRECONDITION if QEMU is not installed.
    """
    if shutil.which(program) is None:
        raise _not_installed_error(program)
    if "hypervisor" not in await asyncio.to_thread(cpu_flags):
        works = await can_run_guest(
            Accelerator.KVM, program=program, timeout_seconds=PHYSICAL_TIMEOUT_SECONDS
        )
        return Accelerator.KVM if works else Accelerator.TCG
    started = time.monotonic()
    run = partial(can_run_guest, program=program, timeout_seconds=timeout_seconds)
    async with asyncio.TaskGroup() as group:
        kvm = group.create_task(run(Accelerator.KVM))
        tcg_works = await run(Accelerator.TCG)
        now = time.monotonic()
        # If TCG failed, there is no baseline, so accept any KVM guest that finishes.
        kvm_timeout = SLOWER_THAN_TCG * (now - started) + SLACK_SECONDS if tcg_works else None
        await asyncio.wait({kvm}, timeout=kvm_timeout)
        kvm.cancel()
    return Accelerator.KVM if not kvm.cancelled() and kvm.result() else Accelerator.TCG


async def can_run_guest(
    accelerator: Accelerator, *, program: str = QEMU, timeout_seconds: float = TIMEOUT_SECONDS
) -> bool:
    """Return whether a tiny guest boots through the BIOS and exits within the timeout."""
    with tempfile.TemporaryDirectory(prefix="blixard-probe-") as directory:
        disk = Path(directory) / "boot"
        await asyncio.to_thread(disk.write_bytes, BOOT_DISK)
        return await _exit_status(program, accelerator, disk, timeout_seconds) == _EXIT_STATUS


async def _exit_status(
    program: str, accelerator: Accelerator, disk: Path, timeout_seconds: float
) -> int | None:
    try:
        process = await asyncio.create_subprocess_exec(
            program,
            *("-nodefaults", "-no-user-config", "-display", "none", "-m", "16"),
            *("-machine", f"q35,accel={accelerator.value}"),
            *("-device", f"isa-debug-exit,iobase={_EXIT_PORT:#x},iosize=4"),
            *("-blockdev", f"driver=file,node-name=boot,filename={disk.name}"),
            *("-device", "ide-hd,drive=boot"),
            cwd=disk.parent,  # a full path would need QEMU's option escaping
            stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.DEVNULL,
            stderr=asyncio.subprocess.DEVNULL,
        )
    except FileNotFoundError as error:
        raise _not_installed_error(program) from error
    try:
        async with asyncio.timeout(timeout_seconds):
            return await process.wait()
    except TimeoutError:
        return None
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()


def _not_installed_error(program: str) -> BlixardError:
    return BlixardError(Code.FAILED_PRECONDITION, f"{program} is not installed on this host")
