"""Writes a guest's CPU and machine type in domain XML, and parses host capabilities. No I/O.

Source: https://libvirt.org/formatdomain.html#cpu-model-and-topology,
https://libvirt.org/formatdomaincaps.html.
"""

from __future__ import annotations

from xml.etree.ElementTree import Element, SubElement

from msgspec.structs import replace

from blixard.hypervisor.contract.backend import Accelerator, Domain
from blixard.hypervisor.libvirt.xml.text import from_xml, to_xml
from blixard.model.hardware import HOST_CPU_MODEL
from blixard.model.host_cpu import HostCpu, RunningCpu
from blixard.model.platform import GuestCpu

MACHINE = "q35"
_VERSIONED_PREFIX = f"pc-{MACHINE}-"
# Nested virtualization features are left out of feature lists. A guest CPU with vmx automatically
# gets every such feature that the host has.
_VMX_FEATURE_PREFIX = "vmx-"


def machine_type(domain: Domain) -> str:
    """Return the machine type. libvirt expands an unversioned type to the newest version."""
    return domain.layout.machine or (
        MACHINE if domain.platform is None else domain.platform.machine
    )


def cpu_element(domain: Domain, accelerator: Accelerator) -> Element:
    """Return the CPU element for the domain's CPU model, its CPU baseline, or the host's CPU.

    A CPU baseline (``domain.platform``) is the CPU model and machine type that all hosts of the
    cluster can provide.

    Features are not checked at start, so a host that lost a feature in an update starts its guests
    without that feature. libvirt records the actual features in the live definition and checks them
    on a migration's target.
    """
    if (guest_cpu := _guest_cpu(domain, accelerator)) is not None:
        element = Element("cpu", mode="custom", match="exact", check="none")
        SubElement(element, "model", fallback="forbid").text = guest_cpu.model
        if guest_cpu.vendor:
            SubElement(element, "vendor").text = guest_cpu.vendor
        # A named model defaults to 40 address bits, which is too few for 1 TiB of memory.
        if guest_cpu.address_bits:
            SubElement(element, "maxphysaddr", mode="emulate", bits=str(guest_cpu.address_bits))
        for policy, names in (("require", guest_cpu.added), ("disable", guest_cpu.missing)):
            for name in names:
                SubElement(element, "feature", policy=policy, name=name)
        return element
    if accelerator is Accelerator.KVM:
        return Element("cpu", mode="host-passthrough", check="none", migratable="on")
    # Enable everything TCG emulates: current distributions need more than the default qemu64.
    return Element("cpu", mode="maximum", check="none", migratable="on")


def _guest_cpu(domain: Domain, accelerator: Accelerator) -> GuestCpu | None:
    """Return the domain's CPU, or None for the host's CPU."""
    baseline = None if domain.platform is None else domain.platform.cpu
    if baseline is not None and baseline.accelerator != accelerator.value:
        baseline = None
    if not domain.cpu_model:
        return baseline
    if domain.cpu_model == HOST_CPU_MODEL:
        return None
    return GuestCpu(model=domain.cpu_model, address_bits=baseline.address_bits if baseline else 0)


def read_running_cpu(root: Element) -> RunningCpu | None:
    """Return the CPU that libvirt recorded in a live definition; None for the host's CPU."""
    element = root.find("cpu[@mode='custom'][@check='full']")
    if element is None:
        return None
    width = element.find("maxphysaddr")
    return RunningCpu(
        added=_features(element, "require"),
        missing=_features(element, "disable"),
        address_bits=0 if width is None else int(width.get("bits", "0")),
    )


def usable_models(capabilities: str) -> tuple[str, ...]:
    """Return the named models in domain capabilities that the host fully supports, sorted."""
    models = from_xml(capabilities).iterfind("cpu/mode[@name='custom']/model[@usable='yes']")
    return tuple(sorted(model.text or "" for model in models))


def host_model(capabilities: str) -> str:
    """Return the host-model CPU in domain capabilities as a ``<cpu>`` element; '' if none."""
    mode = from_xml(capabilities).find("cpu/mode[@name='host-model'][@supported='yes']")
    if mode is None or mode.find("model") is None:
        return ""
    element = Element("cpu")
    element.extend(mode)
    return to_xml(element)


def machine_types(capabilities: str) -> tuple[str, ...]:
    """Return the versioned machine types in a host's capabilities, sorted."""
    elements = from_xml(capabilities).iterfind("guest/arch[@name='x86_64']/machine")
    names = {element.text or "" for element in elements}
    return tuple(sorted(name for name in names if name.startswith(_VERSIONED_PREFIX)))


def with_processor_details(cpu: HostCpu, capabilities: str) -> HostCpu:
    """Add the processor signature and address width from a host's capabilities to `cpu`."""
    host = from_xml(capabilities)
    signature, width = host.find("host/cpu/signature"), host.find("host/cpu/maxphysaddr")
    fields = () if signature is None else map(signature.get, ("family", "model", "stepping"))
    return replace(
        cpu,
        signature="/".join(field or "" for field in fields),
        address_bits=0 if width is None else int(width.get("bits", "0")),
    )


def read_cpu(baseline_xml: str, expanded_xml: str, models: tuple[str, ...]) -> HostCpu:
    """Parse libvirt's two descriptions of a CPU.

    :param baseline_xml: the model and the differences from that model.
    :param expanded_xml: the expanded list of all features.
    :param models: the model names that libvirt knows.
    """
    baseline = from_xml(baseline_xml)
    return HostCpu(
        vendor=baseline.findtext("vendor", ""),
        model=baseline.findtext("model", ""),
        features=_features(from_xml(expanded_xml), "require"),
        added=_features(baseline, "require"),
        missing=_features(baseline, "disable"),
        models=models,
    )


def _features(element: Element, policy: str) -> tuple[str, ...]:
    names = (
        feature.get("name", "") for feature in element.iterfind(f"feature[@policy='{policy}']")
    )
    return tuple(sorted(name for name in names if not name.startswith(_VMX_FEATURE_PREFIX)))
