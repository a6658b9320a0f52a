"""Finds QEMU's program, account and device models, which differ between distributions."""

from __future__ import annotations

import asyncio
import re
import shutil
import subprocess
from contextlib import closing, suppress
from dataclasses import dataclass
from functools import partial

from blixard.aiokit.abandonable import run_abandonable
from blixard.hypervisor.libvirt.xml.text import from_xml
from blixard.model.hardware import NicModel

TIMEOUT_SECONDS = 15.0
_USUAL_EMULATORS = ("qemu-system-x86_64", "/usr/libexec/qemu-kvm")


@dataclass(frozen=True)
class Qemu:
    """The program that runs x86-64 guests, and its user ID and group ID (None if unknown)."""

    emulator: str
    account: tuple[int, int] | None = None


def read_capabilities(capabilities: str) -> Qemu:
    """Return the QEMU that a host's capabilities describe."""
    root = from_xml(capabilities)
    label = root.findtext("host/secmodel[model='dac']/baselabel", "")
    ids = re.fullmatch(r"\+(\d+):\+(\d+)", label)
    return Qemu(
        emulator=root.findtext("guest/arch[@name='x86_64']/emulator") or _usual_emulator(),
        account=(int(ids[1]), int(ids[2])) if ids else None,
    )


def query_qemu(uri: str) -> Qemu:
    """Ask libvirt for its QEMU. Without libvirt, look in the usual places. Blocking."""
    with suppress(ImportError):
        import libvirt  # noqa: PLC0415 - doctor also runs without the bindings

        # Keep libvirt from printing the errors that it also raises.
        libvirt.registerErrorHandler(lambda _, __: None, None)
        with suppress(libvirt.libvirtError), closing(libvirt.openReadOnly(uri)) as connect:
            return read_capabilities(connect.getCapabilities())
    return Qemu(_usual_emulator())


async def find_emulator(uri: str) -> str:
    """Return the emulator as `query_qemu` does, even if libvirt hangs."""
    query = run_abandonable(partial(query_qemu, uri), undo=lambda _: None, name="find-emulator")
    try:
        return (await asyncio.wait_for(query, TIMEOUT_SECONDS)).emulator
    except TimeoutError:
        return _usual_emulator()


def _usual_emulator() -> str:
    return next(filter(None, map(shutil.which, _USUAL_EMULATORS)), _USUAL_EMULATORS[0])


def missing_nic_models(emulator: str) -> tuple[str, ...]:
    """Return the models that the emulator lacks, or () if it does not list its devices. Blocking.

    libvirt's capabilities do not include the models of network interfaces.
    """
    try:
        listing = subprocess.check_output(
            [emulator, "-device", "help"], stderr=subprocess.DEVNULL, timeout=TIMEOUT_SECONDS
        )
    except (OSError, subprocess.SubprocessError):
        return ()
    devices = set(re.findall(r'^name "([^"]+)"', listing.decode(errors="replace"), re.MULTILINE))
    if "virtio-net-pci" not in devices:
        return ()
    return tuple(sorted({model.value for model in NicModel} - devices - {NicModel.VIRTIO.value}))
