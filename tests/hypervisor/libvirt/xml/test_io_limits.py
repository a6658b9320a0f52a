"""I/O limits in domain XML."""

from __future__ import annotations

from xml.etree.ElementTree import Element, fromstring

from blixard.hypervisor.contract.backend import Accelerator, Cdrom, Disk, Nic
from blixard.hypervisor.contract.io_limits import IoLimits
from blixard.hypervisor.libvirt.xml import io_limits as limits_xml
from blixard.hypervisor.libvirt.xml.disks import target
from blixard.hypervisor.libvirt.xml.domain import CacheMode, domain_xml
from tests.hypervisor.values import example_domain

LIMITS = IoLimits(disk_mib_per_second=100, disk_iops=500, network_mbit_per_second=8)


def definition(limits: IoLimits) -> Element:
    domain = example_domain(
        nics=(Nic(mac="52:54:00:12:34:56", network="nat"),),
        disks=(Disk(name="data", path="/var/lib/blixard/volumes/data.qcow2", read_only=True),),
        cdrom=Cdrom(path="/var/lib/blixard/images/disc.iso"),
        io_limits=limits,
    )
    return fromstring(domain_xml(domain, Accelerator.KVM, CacheMode.NONE))


def test_root_disk_and_volumes_form_one_group_and_nics_are_limited_in_both_directions():
    root = definition(LIMITS)
    iotune = {"total_bytes_sec": "104857600", "total_iops_sec": "500", "group_name": "blixard"}
    assert {
        target(disk): {value.tag: value.text for value in disk.iterfind("iotune/*")}
        for disk in root.iterfind("devices/disk")
    } == {"vda": iotune, "vdb": {}, "vdc": iotune, "sda": {}}
    rates = [(rate.tag, rate.attrib) for rate in root.iterfind("devices/interface/bandwidth/*")]
    assert rates == [("inbound", {"average": "1000"}), ("outbound", {"average": "1000"})]


def test_domain_without_limits_has_no_element_for_them():
    root = definition(IoLimits())
    assert root.findall(".//iotune") == root.findall(".//bandwidth") == []


def test_devices_match_only_the_limits_that_they_were_written_with():
    others = IoLimits(disk_mib_per_second=100, network_mbit_per_second=9)
    for written in (LIMITS, IoLimits()):
        root = definition(written)
        disk = next(limits_xml.limited_disks(root))
        (nic,) = limits_xml.limited_nics(root).values()
        for limits in (LIMITS, others, IoLimits()):
            assert limits_xml.has_disk_limits(disk, limits) == (limits == written)
            assert limits_xml.has_network_limit(nic, limits) == (limits == written)
