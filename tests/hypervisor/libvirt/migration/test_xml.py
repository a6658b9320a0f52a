"""Relocating a definition to another host gives the XML that the other host would generate."""

from __future__ import annotations

from pathlib import PurePosixPath
from xml.etree.ElementTree import canonicalize

import pytest
from hypothesis import given, settings
from msgspec.structs import replace

from blixard.hypervisor.contract.backend import Accelerator, Cdrom, Disk, Domain, Nic
from blixard.hypervisor.contract.migration import TargetLayout
from blixard.hypervisor.libvirt.migration.xml import (
    host_dependency,
    relocate_domain,
    relocate_snapshot,
)
from blixard.hypervisor.libvirt.xml.domain import CacheMode, domain_xml
from blixard.hypervisor.libvirt.xml.nics import resolve_nic
from blixard.hypervisor.networks.table import NetworkTable
from blixard.model.errors import BlixardError, Code
from blixard.model.vm import Firmware, Graphics
from tests.hypervisor.values import domains, example_domain

SOURCE_NETWORKS = NetworkTable(bridges={"lan": "br0", "dmz": "br0"}, nat_name="nat-here")
TARGET_NETWORKS = NetworkTable(bridges={"lan": "br7", "dmz": "br8"}, nat_name="nat-there")
DIRECTORY = "/srv/other/vms/web"


def full_domain() -> Domain:
    return example_domain(
        firmware=Firmware.UEFI,
        graphics=Graphics.VNC,
        nics=tuple(
            Nic(mac=f"52:54:00:00:00:0{number}", network=name)
            for number, name in enumerate(("user", "nat", "lan", "dmz"))
        ),
        disks=(Disk(name="data", path="/var/lib/blixard/volumes/data.qcow2"),),
        cdrom=Cdrom(path="/var/lib/blixard/images/disc.iso"),
    )


def on_target(domain: Domain) -> Domain:
    """Return the domain with the paths of another host."""

    def target_path(path: str) -> str:
        return f"{DIRECTORY}/{PurePosixPath(path).name}"

    return replace(
        domain,
        directory=DIRECTORY,
        overlay=replace(
            domain.overlay, path=target_path(domain.overlay.path), base_path="/srv/base"
        ),
        seed=None
        if domain.seed is None
        else replace(domain.seed, path=target_path(domain.seed.path)),
        console_log=target_path(domain.console_log),
        disks=tuple(replace(disk, path=f"/srv/{disk.name}") for disk in domain.disks),
        cdrom=None if domain.cdrom is None else Cdrom(path="/srv/disc"),
    )


def layout_of(target: Domain) -> TargetLayout:
    cards = {nic.mac: resolve_nic(nic, TARGET_NETWORKS) for nic in target.nics}
    return TargetLayout(
        name=target.name,
        directory=target.directory,
        base_path=target.overlay.base_path,
        base_format=target.overlay.base_format,
        owner="n2",
        cdrom_path="" if target.cdrom is None else target.cdrom.path,
        volumes={disk.name: disk.path for disk in target.disks},
        cards={mac: (nic.kind, nic.source) for mac, nic in cards.items()},
        buffered_disks=tuple(target.disk_paths),
    )


def source_xml(domain: Domain) -> str:
    return domain_xml(domain, Accelerator.TCG, CacheMode.NONE, "n1", SOURCE_NETWORKS)


def assert_relocates(domain: Domain) -> None:
    target = on_target(domain)
    expected = domain_xml(target, Accelerator.TCG, CacheMode.WRITEBACK, "n2", TARGET_NETWORKS)
    result = relocate_domain(source_xml(domain), layout_of(target))
    assert canonicalize(result, strip_text=True) == canonicalize(expected, strip_text=True)


def test_all_host_specific_values_are_relocated():
    assert_relocates(full_domain())


@settings(max_examples=20)
@given(domains())
def test_any_domain_is_relocated(domain: Domain):
    assert_relocates(domain)


@pytest.mark.parametrize("loader", ["", "<loader>/usr/share/OVMF/OVMF_CODE_4M.fd</loader>"])
def test_snapshot_selects_its_firmware_only_if_it_names_none(loader: str):
    domain = full_domain()
    xml = source_xml(domain).replace("<nvram>", f"{loader}<nvram>")
    found = relocate_snapshot(
        f"<domainsnapshot>{xml}</domainsnapshot>", layout_of(on_target(domain))
    )
    assert ("firmware" in found, loader in found) == (not loader, True)


def test_snapshot_omits_the_watchdog_that_older_libvirt_refuses():
    """libvirt 11 adds the watchdog to every q35 definition, and libvirt 9.0 refuses its model."""
    domain = full_domain()
    with_watchdog = source_xml(domain).replace("</devices>", "<watchdog model='itco'/></devices>")
    found = relocate_snapshot(
        f"<domainsnapshot>{with_watchdog}</domainsnapshot>", layout_of(on_target(domain))
    )
    assert "watchdog" in with_watchdog and "watchdog" not in found
    assert f"{DIRECTORY}/root.qcow2" in found


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({"cdrom_path": ""}, "CD-ROM"),
        ({"volumes": {}}, "volume data"),
        ({"cards": {}}, "NIC 52:54:00:00:00:00"),
        ({"cards": {"52:54:00:00:00:00": ("network", "x")}}, "NIC 52:54:00:00:00:00 would switch"),
    ],
)
def test_device_missing_from_the_target_layout_blocks_migration(
    changes: dict[str, object], expected: str
):
    layout = replace(layout_of(on_target(full_domain())), **changes)
    with pytest.raises(BlixardError, match=expected) as caught:
        relocate_domain(source_xml(full_domain()), layout)
    assert caught.value.code is Code.FAILED_PRECONDITION


@pytest.mark.parametrize(
    ("device", "expected"),
    [
        ("<hostdev mode='subsystem' type='pci'/>", "a host passthrough device"),
        ("<filesystem type='mount'/>", "a shared host directory"),
        ("<disk type='block'><target dev='vdz'/></disk>", "vdz is not a file"),
    ],
)
def test_host_devices_block_migration(device: str, expected: str):
    xml = source_xml(full_domain())
    assert not host_dependency(xml)
    assert expected in host_dependency(xml.replace("</devices>", f"{device}</devices>"))


@pytest.mark.parametrize("model", ["apparmor", "selinux", "dac"])
def test_security_labels_of_the_source_are_removed(model: str):
    """A target without that security driver would refuse the guest."""
    domain = full_domain()
    label = f"<seclabel type='dynamic' model='{model}' relabel='yes'/>"
    labelled = source_xml(domain).replace("</domain>", f"{label}</domain>")
    layout = layout_of(on_target(domain))
    assert relocate_domain(labelled, layout) == relocate_domain(source_xml(domain), layout)
    assert '<seclabel model="dac" relabel="no"' in relocate_domain(labelled, layout), (
        "the image keeps its label"
    )


def test_a_guest_gets_native_aio_for_its_disks_on_the_target() -> None:
    disks = (Disk(name="data", path=f"/mnt/nas/blixard-shared-{'0' * 16}/volumes/data.qcow2"),)
    domain = example_domain(disks=disks)
    assert source_xml(domain).count(' io="native"') == 2
    layout = replace(layout_of(replace(on_target(domain), disks=disks)), buffered_disks=())
    with_threads = source_xml(domain).replace(' io="native"', "")
    assert relocate_domain(with_threads, layout).count(' io="native"') == 2


def test_a_disk_drops_native_aio_together_with_direct_io() -> None:
    domain = full_domain()
    assert "native" in source_xml(domain)
    assert "native" not in relocate_domain(source_xml(domain), layout_of(on_target(domain)))


def test_a_guest_that_lacks_a_volume_is_not_live_migrated():
    domain = full_domain()
    layout = replace(layout_of(on_target(domain)), live=True)
    with pytest.raises(BlixardError, match="lacks volume data"):
        relocate_domain(source_xml(replace(domain, disks=())), layout)


def test_snapshot_from_before_a_move_gets_the_current_path():
    domain, path = full_domain(), f"/mnt/blixard-shared-{'0' * 16}/vms/web/root.qcow2"
    layout = replace(layout_of(on_target(domain)), root_path=path)
    found = relocate_snapshot(f"<domainsnapshot>{source_xml(domain)}</domainsnapshot>", layout)
    assert path in found
    assert domain.overlay.path not in found
    moved_back = relocate_snapshot(found, layout_of(on_target(domain)))
    assert f"{DIRECTORY}/root.qcow2" in moved_back
