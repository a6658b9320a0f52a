"""Selects the accelerator (KVM or TCG) from the settings or by running a probe guest."""

from __future__ import annotations

from pathlib import Path

import structlog

from blixard.aiokit.blocking import in_thread
from blixard.config.settings import Settings
from blixard.daemon.host import facts as host
from blixard.hypervisor.contract.backend import Accelerator

KVM_DEVICE = Path("/dev/kvm")

_log = structlog.get_logger(__name__)


async def find_accelerator(settings: Settings) -> Accelerator:
    """Return the accelerator to use.

    If the setting is ``auto``, a probe guest tests whether KVM works. The result is cached until
    the host reboots.

    :raises BlixardError: FAILED_PRECONDITION if QEMU is missing.
    """
    if settings.vm.accelerator != "auto":
        return Accelerator(settings.vm.accelerator)
    if not await in_thread(_can_open_kvm):
        return Accelerator.TCG
    from blixard.hypervisor.libvirt.host.qemu import find_emulator  # noqa: PLC0415 - only with KVM

    emulator = await find_emulator(settings.vm.libvirt_uri)
    cache_path = Path(settings.node.data_dir) / "accelerator"
    cache_key = f"{host.boot_id()} {emulator}"
    cached = await in_thread(lambda: _read_cached(cache_path, cache_key))
    if cached is not None:
        return cached
    from blixard.hypervisor.libvirt.host.accelerator import probe  # noqa: PLC0415 - rarely needed

    accelerator = await probe(program=emulator)
    if accelerator is Accelerator.TCG:
        _log.warning(
            "KVM is present but failed to run a probe guest; guests are emulated and slow. Set "
            "vm.accelerator = 'kvm' to use KVM anyway"
        )
    await in_thread(lambda: _write_cache(cache_path, f"{cache_key} {accelerator.value}\n"))
    return accelerator


def _can_open_kvm() -> bool:
    """Return whether this process can open /dev/kvm, and log the reason if not. Blocking."""
    try:
        KVM_DEVICE.open("r+b", buffering=0).close()
    except FileNotFoundError:
        from blixard.hypervisor.libvirt.host.accelerator import cpu_flags  # noqa: PLC0415 - only without KVM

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


def _read_cached(cache_path: Path, cache_key: str) -> Accelerator | None:
    try:
        stored_key, _, value = cache_path.read_text().strip().rpartition(" ")
        return Accelerator(value) if stored_key == cache_key else None
    except (OSError, ValueError):
        return None


def _write_cache(cache_path: Path, line: str) -> None:
    """Cache the probe result for the next start. A write failure is only logged."""
    try:
        cache_path.write_text(line)
    except OSError as error:
        _log.warning("failed to cache the detected accelerator", error=str(error))
