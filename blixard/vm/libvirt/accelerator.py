"""Finding out whether guests can run on KVM, by running one.

A device node, and even a vCPU that can be created, prove nothing: on hosts that are themselves
virtual, guests have been seen to spin there for ever.
"""

from __future__ import annotations

import asyncio
import shutil
import tempfile
import time
from functools import partial
from pathlib import Path

from blixard.model.errors import BlixardError, Code
from blixard.vm.backend import Accelerator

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
# The BIOS refuses to boot from a disk without a whole cylinder.
_DISK_BYTES = 1 << 20
BOOT_DISK = (_CODE.ljust(510, b"\0") + b"\x55\xaa").ljust(_DISK_BYTES, b"\0")


def cpu_flags() -> frozenset[str]:
    """The flags of this host's CPU, among the other words of /proc/cpuinfo."""
    return frozenset(Path("/proc/cpuinfo").read_text(errors="replace").split())


async def probe(*, program: str = QEMU, timeout_seconds: float = TIMEOUT_SECONDS) -> Accelerator:
    """KVM if a guest ran on it just now; else TCG.

    On some virtual hosts KVM runs a guest fifty times slower than TCG does. There both run side by
    side, and KVM must not be much slower. A physical host skips that comparison, which it could
    only lose by chance, as under the load of a boot.

    :param timeout_seconds: for each guest on a virtual host.

    Raises FAILED_PRECONDITION if QEMU is not installed.
    """
    if shutil.which(program) is None:
        raise _missing(program)
    if "hypervisor" not in await asyncio.to_thread(cpu_flags):
        works = await runs_guest(
            Accelerator.KVM, program=program, timeout_seconds=PHYSICAL_TIMEOUT_SECONDS
        )
        return Accelerator.KVM if works else Accelerator.TCG
    started = time.monotonic()
    run = partial(runs_guest, program=program, timeout_seconds=timeout_seconds)
    async with asyncio.TaskGroup() as group:
        kvm = group.create_task(run(Accelerator.KVM))
        emulated = await run(Accelerator.TCG)
        now = time.monotonic()
        # Without a pace to hold KVM against, a guest that ends at all is believed.
        patience = SLOWER_THAN_TCG * (now - started) + SLACK_SECONDS if emulated else None
        await asyncio.wait({kvm}, timeout=patience)
        kvm.cancel()
    return Accelerator.KVM if not kvm.cancelled() and kvm.result() else Accelerator.TCG


async def runs_guest(
    accelerator: Accelerator, *, program: str = QEMU, timeout_seconds: float = TIMEOUT_SECONDS
) -> bool:
    """Whether a tiny guest gets through the BIOS to its boot sector and out again in time."""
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
            cwd=disk.parent,  # a path in an option would need QEMU's escapes
            stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.DEVNULL,
            stderr=asyncio.subprocess.DEVNULL,
        )
    except FileNotFoundError as error:
        raise _missing(program) from error
    try:
        async with asyncio.timeout(timeout_seconds):
            return await process.wait()
    except TimeoutError:
        return None
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()


def _missing(program: str) -> BlixardError:
    return BlixardError(Code.FAILED_PRECONDITION, f"{program} is not installed on this host")
