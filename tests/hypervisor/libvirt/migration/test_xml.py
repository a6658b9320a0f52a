"""A definition with the places of another host in it is what that host would have written."""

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

HERE = NetworkTable(bridges={"lan": "br0", "dmz": "br0"}, nat_name="nat-here")
THERE = NetworkTable(bridges={"lan": "br7", "dmz": "br8"}, nat_name="nat-there")
DIRECTORY = "/srv/other/vms/web"


def everything() -> Domain:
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


def moved(domain: Domain) -> Domain:
    """The domain as another host has it."""

    def there(path: str) -> str:
        return f"{DIRECTORY}/{PurePosixPath(path).name}"

    return replace(
        domain,
        directory=DIRECTORY,
        overlay=replace(domain.overlay, path=there(domain.overlay.path), base_path="/srv/base"),
        seed=None if domain.seed is None else replace(domain.seed, path=there(domain.seed.path)),
        console_log=there(domain.console_log),
        disks=tuple(replace(disk, path=f"/srv/{disk.name}") for disk in domain.disks),
        cdrom=None if domain.cdrom is None else Cdrom(path="/srv/disc"),
    )


def berth_of(there: Domain) -> TargetLayout:
    cards = {nic.mac: resolve_nic(nic, THERE) for nic in there.nics}
    return TargetLayout(
        name=there.name,
        directory=there.directory,
        base_path=there.overlay.base_path,
        owner="n2",
        cdrom_path="" if there.cdrom is None else there.cdrom.path,
        volumes={disk.name: disk.path for disk in there.disks},
        cards={mac: (one.kind, one.source) for mac, one in cards.items()},
        direct_io=False,
    )


def written(domain: Domain) -> str:
    return domain_xml(domain, Accelerator.TCG, CacheMode.NONE, "n1", HERE)


def check(domain: Domain) -> None:
    there = moved(domain)
    expected = domain_xml(there, Accelerator.TCG, CacheMode.WRITEBACK, "n2", THERE)
    result = relocate_domain(written(domain), berth_of(there))
    assert canonicalize(result, strip_text=True) == canonicalize(expected, strip_text=True)


def test_all_that_names_a_place_is_moved():
    check(everything())


@settings(max_examples=20)
@given(domains())
def test_it_is_so_for_every_domain(domain: Domain):
    check(domain)


def test_a_snapshot_tells_an_older_libvirt_nothing_that_it_does_not_know():
    """libvirt 11 adds this to each definition with a q35 machine, and 9.0 refuses the model."""
    here = everything()
    watched = written(here).replace("</devices>", "<watchdog model='itco'/></devices>")
    found = relocate_snapshot(f"<domainsnapshot>{watched}</domainsnapshot>", berth_of(moved(here)))
    assert "watchdog" in watched and "watchdog" not in found
    assert f"{DIRECTORY}/root.qcow2" in found


@pytest.mark.parametrize(
    ("changes", "named"),
    [
        ({"cdrom_path": ""}, "CD-ROM"),
        ({"volumes": {}}, "volume data"),
        ({"cards": {}}, "NIC 52:54:00:00:00:00"),
        ({"cards": {"52:54:00:00:00:00": ("network", "x")}}, "NIC 52:54:00:00:00:00 would switch"),
    ],
)
def test_what_has_no_place_there_keeps_the_guest_here(changes: dict[str, object], named: str):
    berth = replace(berth_of(moved(everything())), **changes)
    with pytest.raises(BlixardError, match=named) as caught:
        relocate_domain(written(everything()), berth)
    assert caught.value.code is Code.FAILED_PRECONDITION


@pytest.mark.parametrize(
    ("device", "named"),
    [
        ("<hostdev mode='subsystem' type='pci'/>", "a host passthrough device"),
        ("<filesystem type='mount'/>", "a shared host directory"),
        ("<disk type='block'><target dev='vdz'/></disk>", "vdz is not a file"),
    ],
)
def test_what_belongs_to_the_host_stays(device: str, named: str):
    xml = written(everything())
    assert not host_dependency(xml)
    assert named in host_dependency(xml.replace("</devices>", f"{device}</devices>"))


@pytest.mark.parametrize("model", ["apparmor", "selinux", "dac"])
def test_the_security_labels_of_the_source_stay_behind(model: str):
    """A target without that security driver would refuse the guest."""
    domain = everything()
    label = f"<seclabel type='dynamic' model='{model}' relabel='yes'/>"
    labelled = written(domain).replace("</domain>", f"{label}</domain>")
    berth = berth_of(moved(domain))
    assert relocate_domain(labelled, berth) == relocate_domain(written(domain), berth)
    assert '<seclabel model="dac" relabel="no"' in relocate_domain(labelled, berth), (
        "the image keeps its"
    )
