"""Which accelerator guests get here: what the settings say, or what a guest has proved."""

from __future__ import annotations

import shutil
from pathlib import Path

import structlog

from blixard.aiokit.blocking import in_thread
from blixard.config.settings import Settings
from blixard.daemon import host
from blixard.vm.backend import Accelerator

KVM_DEVICE = Path("/dev/kvm")

_log = structlog.get_logger(__name__)


async def find_accelerator(settings: Settings) -> Accelerator:
    """What the settings say, or what a guest proved in this boot of the host.

    :raises BlixardError: FAILED_PRECONDITION where QEMU is missing.
    """
    if settings.vm.accelerator != "auto":
        return Accelerator(settings.vm.accelerator)
    if not await in_thread(_can_open_kvm):
        return Accelerator.TCG
    kept = Path(settings.node.data_dir) / "accelerator"
    mark = f"{host.boot_id()} {shutil.which('qemu-system-x86_64')}"
    known = await in_thread(lambda: _read_kept(kept, mark))
    if known is not None:
        return known
    from blixard.vm.libvirt.accelerator import probe  # noqa: PLC0415 - once in a boot of the host

    found = await probe()
    if found is Accelerator.TCG:
        _log.warning(
            "KVM is there but ran no guest; guests are emulated and slow. "
            "Say vm.accelerator = 'kvm' to use it all the same"
        )
    await in_thread(lambda: _keep(kept, f"{mark} {found.value}\n"))
    return found


def _can_open_kvm() -> bool:
    """Whether this process can; the log says why not. Blocks."""
    try:
        KVM_DEVICE.open("r+b", buffering=0).close()
    except FileNotFoundError:
        from blixard.vm.libvirt.accelerator import cpu_flags  # noqa: PLC0415 - only without KVM

        if cpu_flags().isdisjoint({"vmx", "svm"}):
            _log.info("the CPU does not support virtualization; guests are emulated and slow")
        else:
            _log.warning(
                "the KVM module is not loaded; guests are emulated and slow",
                remedy="modprobe kvm_intel (or kvm_amd), then restart blixardd",
            )
    except OSError as error:
        _log.warning(
            "cannot open /dev/kvm; guests are emulated and slow",
            error=error.strerror,
            remedy="restart blixardd: systemd denies a device that appeared after the unit started",
        )
    else:
        return True
    return False


def _read_kept(kept: Path, mark: str) -> Accelerator | None:
    try:
        said, _, value = kept.read_text().strip().rpartition(" ")
        return Accelerator(value) if said == mark else None
    except (OSError, ValueError):
        return None


def _keep(kept: Path, line: str) -> None:
    """Spare the next start the guest; one that cannot be spared is no reason not to serve."""
    try:
        kept.write_text(line)
    except OSError as error:
        _log.warning("cannot keep which accelerator was found", error=str(error))
