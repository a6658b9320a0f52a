"""Pins the threads of a running or paused guest. Blocks, and may raise libvirtError."""

from __future__ import annotations

from collections.abc import Collection
from typing import Any

import libvirt

from blixard.hypervisor.contract.cpu import CpuPlacement
from blixard.hypervisor.libvirt.connection.errors import is_wrong_state, suppress_errors
from blixard.hypervisor.libvirt.definitions import is_qemu_busy
from blixard.hypervisor.libvirt.domain.lookup import find_managed
from blixard.hypervisor.libvirt.xml.cpu_placement import (
    cpus_of_vcpus,
    read_emulator_cpus,
    read_placement,
)
from blixard.hypervisor.libvirt.xml.machine import read_sizes
from blixard.hypervisor.libvirt.xml.text import from_xml
from blixard.model.errors import BlixardError, Code

_LIVE = libvirt.VIR_DOMAIN_AFFECT_LIVE


def pin_cpus(connect: Any, /, *, uuid: str, owner: str, placement: CpuPlacement) -> None:
    """Implement `Backend.pin_cpus`. A guest that has never been pinned here is left unchanged."""
    running = find_managed(connect, uuid, owner)
    if running is None or not running.isActive():
        return
    if is_qemu_busy(running):
        raise BlixardError(Code.UNAVAILABLE, f"the QEMU process of domain {uuid} is busy")
    root = from_xml(running.XMLDesc())
    emulator_cpus, pins = read_emulator_cpus(root), read_placement(root).cores
    if not (placement.shared_cpus or emulator_cpus):
        return
    count, is_online, _ = connect.getCPUMap()
    shared = placement.shared_cpus or tuple(cpu for cpu in range(count) if is_online[cpu])
    wanted = cpus_of_vcpus(root, placement, shared)[: read_sizes(root)["vcpus"]]

    def mask(cpus: Collection[int]) -> tuple[bool, ...]:
        return tuple(cpu in cpus for cpu in range(count))

    with suppress_errors(is_wrong_state):  # the guest has just stopped
        if emulator_cpus != shared:
            running.pinEmulator(mask(shared), _LIVE)
        if list(pins[: len(wanted)]) != wanted:
            for vcpu, cpus in enumerate(wanted):
                running.pinVcpuFlags(vcpu, mask(cpus), _LIVE)
