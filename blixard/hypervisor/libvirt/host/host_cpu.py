"""Queries the machine types and CPU that a host offers. Blocks; may raise libvirtError."""

from __future__ import annotations

from typing import Any

import libvirt
import structlog
from msgspec import UNSET

from blixard.hypervisor.contract.backend import Accelerator
from blixard.hypervisor.libvirt.connection.errors import is_connection_lost
from blixard.hypervisor.libvirt.host import qemu, vhost
from blixard.hypervisor.libvirt.xml import cpu as cpu_xml
from blixard.hypervisor.libvirt.xml.text import from_xml
from blixard.model.host_cpu import HostCpu, HostOffer

ARCHITECTURE = "x86_64"
_TYPE = {Accelerator.KVM: "kvm", Accelerator.TCG: "qemu"}
_MIGRATABLE = libvirt.VIR_CONNECT_BASELINE_CPU_MIGRATABLE
_ALL_FEATURES = _MIGRATABLE | libvirt.VIR_CONNECT_BASELINE_CPU_EXPAND_FEATURES

_log = structlog.get_logger(__name__)


def query_offer(connect: Any, /, *, accelerator: Accelerator) -> HostOffer | None:
    """Return the versioned machine types and the migratable CPU; None if libvirt lacks either."""
    capabilities = connect.getCapabilities()
    machines, cpu = (
        cpu_xml.machine_types(capabilities),
        _query_cpu(connect, accelerator, capabilities),
    )
    if not machines or cpu is None:
        return None
    models = cpu_xml.usable_models(connect.getDomainCapabilities(*_selector(accelerator)))
    missing = qemu.missing_nic_models(qemu.read_capabilities(capabilities).emulator)
    return HostOffer(
        machines=machines,
        cpu=cpu,
        cpu_models=models,
        missing_nic_models=missing or UNSET,
        vhost_features=(accelerator is Accelerator.KVM and vhost.kernel_features()) or UNSET,
        host_uuid=from_xml(capabilities).findtext("host/uuid") or UNSET,
    )


def _selector(accelerator: Accelerator) -> tuple[None, str, str, str]:
    return None, ARCHITECTURE, cpu_xml.MACHINE, _TYPE[accelerator]


def _query_cpu(connect: Any, accelerator: Accelerator, capabilities: str) -> HostCpu | None:
    """Describe the host's CPU.

    libvirt lists all features only when it computes a baseline, so the function requests the
    baseline of this single host.
    """
    selector = _selector(accelerator)
    try:
        host = cpu_xml.host_model(connect.getDomainCapabilities(*selector))
        if not host:
            return None
        compact, expanded = (
            connect.baselineHypervisorCPU(*selector, [host], flags)
            for flags in (_MIGRATABLE, _ALL_FEATURES)
        )
        models = tuple(sorted(connect.getCPUModelNames(ARCHITECTURE)))
    except libvirt.libvirtError as error:
        if is_connection_lost(error):
            raise
        _log.warning("failed to query libvirt for the guest CPU that this host supports: %s", error)
        return None
    cpu = cpu_xml.read_cpu(compact, expanded, models)
    if accelerator is Accelerator.KVM:
        return cpu_xml.with_processor_details(cpu, capabilities)
    return cpu
