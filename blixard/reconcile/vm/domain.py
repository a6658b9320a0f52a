"""Converts a VM's record to the domain definition for a hypervisor backend. Pure."""

from __future__ import annotations

from pathlib import Path

from msgspec.structs import replace

from blixard.cloud_init.network import (
    APPLY_AT_EVERY_BOOT,
    generate_config,
    with_mac_identifier,
    with_macs,
)
from blixard.hypervisor.contract.backend import (
    Cdrom,
    Disk,
    Domain,
    GuestPlatform,
    Nic,
    Overlay,
    Seed,
)
from blixard.hypervisor.contract.cpu import CpuShare
from blixard.hypervisor.contract.io_limits import IoLimits
from blixard.hypervisor.host.layout import VmFiles
from blixard.model.disk_limits import disk_budgets
from blixard.model.hardware import DEFAULT_BOOT_ORDER, BootDevice
from blixard.model.isolation import blocks_loopback
from blixard.model.machine_layout import MachineLayout
from blixard.model.platform import NO_BOOT_ROM
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import DhcpIdentifier, VmSpec
from blixard.scheduler.placement.guest_cpu import boot_cpu
from blixard.state.cluster import ClusterState


def build_domain(
    record: VmRecord,
    files: VmFiles,
    image: Path,
    user_data: str,
    *,
    disks: tuple[Disk, ...] = (),
    cdrom: Cdrom | None = None,
    drivers: Cdrom | None = None,
    platform: GuestPlatform | None = None,
) -> Domain:
    """Return the domain for a VM with the given `files`, based on the stored image `image`.

    :param user_data: in plaintext, because the guest reads it from the cloud-init seed image and
        has no key to decrypt it.
    """
    spec = record.spec
    buses = {disk.volume: disk.bus or None for disk in spec.disks}
    original_names = record.drill.volumes if record.drill else {}
    isolated_macs = _isolated_macs(record)
    budgets = disk_budgets(spec)
    return Domain(
        uuid=record.uuid,
        name=record.name,
        vcpus=spec.vcpus,
        memory_mib=spec.memory_mib,
        overlay=build_overlay(record, files, image),
        seed=Seed(
            path=str(files.seed),
            hostname=spec.hostname,
            instance_id=record.uuid,
            user_data=user_data,
            network_config=with_macs(_network_config(spec), isolated_macs),
            vendor_data=APPLY_AT_EVERY_BOOT if spec.static_ips else "",
            is_attached=spec.has_seed(has_user_data=bool(record.user_data_fingerprint)),
        ),
        nics=tuple(
            Nic(
                mac=nic.mac,
                network=nic.network,
                address=nic.address or "",
                model=spec.nic_model,
                isolated_mac=isolated_macs.get(nic.mac, ""),
            )
            for nic in spec.nics
        ),
        console_log=str(files.console_log),
        directory=str(files.directory),
        revision=record.config_revision,
        firmware=spec.firmware,
        graphics=spec.graphics,
        video=spec.video,
        max_vcpus=spec.max_vcpus,
        max_memory_mib=spec.max_memory_mib,
        disks=tuple(
            replace(disk, bus=buses.get(disk.name), original_name=original_names.get(disk.name, ""))
            for disk in disks
        ),
        cdrom=cdrom,
        platform=platform,
        disk_bus=spec.disk_bus,
        clock=spec.clock,
        tpm=spec.tpm,
        secure_boot=spec.secure_boot,
        hyperv=spec.hyperv,
        generation_uuid=(record.generation_uuid or "") if spec.generation_id else "",
        smbios_uuid=spec.smbios_uuid.lower(),  # an archive's spec is not normalized
        smbios_serial=spec.smbios_serial,
        secure_boot_2023=spec.secure_boot_2023,
        drivers=drivers,
        boot_order=tuple(map(BootDevice, spec.boot_order)) or DEFAULT_BOOT_ORDER,
        cpu_model=spec.cpu_model,
        hardware_revision=spec.hardware_revision,
        cpu_share=CpuShare(weight=spec.cpu_weight, limit=spec.cpu_limit),
        blocks_loopback=blocks_loopback(spec),
        io_limits=IoLimits(
            disk_mib_per_second=budgets.shared.mib_per_second,
            disk_iops=budgets.shared.iops,
            network_mbit_per_second=spec.network_limit_mbit_per_second,
            volumes=tuple(budgets.by_volume.items()),
        ),
    )


def build_overlay(record: VmRecord, files: VmFiles, image: Path) -> Overlay:
    """Return the root disk of a VM with the given `files`, based on the stored image `image`."""
    return Overlay(
        path=str(files.disk),
        base_path=str(image),
        base_format=record.image_format.value,
        size_bytes=record.disk_bytes,
        has_subclusters=record.spec.has_subclusters,
    )


def guest_platform(record: VmRecord, state: ClusterState, node: str) -> GuestPlatform | None:
    """Return the machine type and CPU that the guest gets if it starts on `node`."""
    if not record.platform or (platform := state.platforms.get(record.platform)) is None:
        return None
    cpu = boot_cpu(platform, state.nodes.get(node))
    return GuestPlatform(
        number=platform.number,
        machine=platform.machine,
        cpu=cpu,
        nic_boot_roms=platform.nic_boot_rom != NO_BOOT_ROM,
    )


def guest_layout(record: VmRecord, state: ClusterState, node: str) -> MachineLayout:
    """Return the VM's machine layout, without a machine type that `node` could not start."""
    layout, host = record.layout or MachineLayout(), state.nodes.get(node)
    return layout if host and layout.machine in host.machines else replace(layout, machine="")


def _isolated_macs(record: VmRecord) -> dict[str, str]:
    """Map each interface of a drill's VM to the MAC address that the guest sees."""
    if not record.drill:
        return {}
    originals = record.drill.macs or {}
    return {nic.mac: originals.get(nic.mac) or nic.mac for nic in record.spec.nics}


def _network_config(spec: VmSpec) -> str:
    text = spec.network_config or _default_network_config(spec)
    return with_mac_identifier(text) if spec.dhcp_identifier is DhcpIdentifier.MAC else text


def _default_network_config(spec: VmSpec) -> str:
    """Return the default network-config for a VM that has none.

    A single interface needs no network-config, because the image and cloud-init bring that
    interface up automatically, unless the VM has DNS servers, a static address or a DHCP
    identifier.
    """
    has_settings = spec.dns_servers or spec.static_ips or spec.dhcp_identifier is DhcpIdentifier.MAC
    is_needed = len(spec.nics) > 1 or (spec.nics and has_settings)
    return generate_config(spec.nics, spec.dns_servers) if is_needed else ""
