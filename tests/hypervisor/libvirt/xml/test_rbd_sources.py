"""RBD disks in domain XML, and in the XML for the target of a migration."""

from __future__ import annotations

import dataclasses
from xml.etree.ElementTree import Element

from msgspec.structs import replace

from blixard.hypervisor.ceph.connection import CephConnection
from blixard.hypervisor.contract.backend import Accelerator, Disk, Domain
from blixard.hypervisor.contract.migration import TargetLayout
from blixard.hypervisor.host.layout import RbdLayout
from blixard.hypervisor.libvirt.migration.xml import disks_to_copy, host_dependency, relocate_domain
from blixard.hypervisor.libvirt.xml import rbd
from blixard.hypervisor.libvirt.xml.disks import disk_paths
from blixard.hypervisor.libvirt.xml.domain import CacheMode, domain_xml
from blixard.hypervisor.libvirt.xml.text import from_xml, to_xml
from tests.hypervisor.values import UUID, example_domain

CONNECTION = CephConnection(
    pool_id="0" * 16,
    monitors=("mon1", "192.0.2.1:3300", "[2001:db8::1]:6789", "[2001:db8::2]"),
    pool="vms",
    user="blixard",
    key="c2VjcmV0",
)
ROOT = str(RbdLayout(CONNECTION.pool, CONNECTION.pool_id).root_disk(UUID))


def definition(domain: Domain) -> Element:
    return from_xml(domain_xml(domain, Accelerator.TCG, CacheMode.WRITEBACK))


def mixed_domain() -> Domain:
    domain = example_domain(disks=(Disk(name="data", path="/srv/data.qcow2"),), nics=())
    return replace(domain, overlay=replace(domain.overlay, path=ROOT))


def test_connection_is_replaced_while_the_path_stays() -> None:
    root = definition(mixed_domain())
    assert rbd.set_connections(root, lambda path: CONNECTION)
    assert not rbd.set_connections(root, lambda path: CONNECTION)
    assert [host.attrib for host in root.iterfind("devices/disk/source/host")] == [
        {"name": "mon1"},
        {"name": "192.0.2.1", "port": "3300"},
        {"name": "2001:db8::1", "port": "6789"},
        {"name": "2001:db8::2"},
    ]
    assert CONNECTION.key not in to_xml(root)

    other = dataclasses.replace(CONNECTION, monitors=("mon2",), user="second")
    assert rbd.set_connections(root, lambda path: other)
    source = rbd.rbd_sources(root)[ROOT]
    assert [part.attrib for part in source] == [{"name": "mon2"}, {"username": "second"}]


def test_migration_copies_only_files_and_refuses_an_image_of_another_program() -> None:
    root = definition(mixed_domain())
    assert (disks_to_copy(to_xml(root)), host_dependency(to_xml(root))) == (["vdc"], "")
    rbd.rbd_sources(root)[ROOT].set("name", "vms/vm-100-disk-0")
    assert disk_paths(root)[0] == ""
    assert host_dependency(to_xml(root)) == "its disk vda is not a file"


def test_root_disk_that_has_left_ceph_gets_its_base_image_on_the_target() -> None:
    domain = example_domain(nics=())
    root = definition(domain)
    (backing,) = root.iterfind("devices/disk/backingStore")
    backing.clear()
    layout = TargetLayout(
        name="web", directory="/srv/web", base_path="/srv/base", base_format="raw", owner="n2"
    )
    relocated = from_xml(relocate_domain(to_xml(root), layout))
    (base,) = relocated.iterfind("devices/disk/backingStore")
    assert [part.attrib for part in base] == [{"type": "raw"}, {"file": "/srv/base"}, {}]
