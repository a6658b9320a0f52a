"""Resizes a running guest's vCPUs and memory. Blocks, and may raise libvirtError."""

from __future__ import annotations

from typing import Any

import libvirt

from blixard.hypervisor.contract.backend import Domain
from blixard.hypervisor.libvirt.xml.domain import Definition

KIB_PER_MIB = 1024


def resize(running: Any, live: Definition, domain: Domain) -> None:
    """Set a running guest's vCPUs and memory, within the limits that it booted with.

    vCPUs are never removed, because libvirt would wait for the guest to release them.
    The balloon target is set even if the current size is right, because the balloon may still be
    moving toward an earlier target.

    :param live: the running guest's live definition.
    """
    vcpus = min(domain.vcpus, live.max_vcpus)
    if vcpus > live.vcpus:
        running.setVcpusFlags(vcpus, libvirt.VIR_DOMAIN_AFFECT_LIVE)
    kib = min(domain.memory_mib * KIB_PER_MIB, live.max_memory_kib)
    running.setMemoryFlags(kib, libvirt.VIR_DOMAIN_AFFECT_LIVE)
