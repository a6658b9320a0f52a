"""Networks and NIC hotplug on a real libvirt."""

from __future__ import annotations

import asyncio
import json
import subprocess
from collections.abc import Iterator
from pathlib import Path
from xml.etree import ElementTree

import msgspec
import pytest

from blixard.hypervisor.contract.backend import Domain, Nic
from blixard.hypervisor.libvirt.networks.address_watch import LEASE_DIRECTORY
from blixard.hypervisor.libvirt.xml.network import nat_xml, read_network
from blixard.hypervisor.networks.table import NetworkTable
from blixard.model.errors import BlixardError, Code
from tests.hypervisor.hosts import LibvirtHost, Watcher, virsh

pytestmark = pytest.mark.libvirt

SCHEMA = Path("/usr/share/libvirt/schemas/network.rng")
A, B = "52:54:00:bb:03:01", "52:54:00:bb:03:02"


@pytest.fixture
def host(libvirt_host: LibvirtHost) -> LibvirtHost:
    return libvirt_host


def on_nat(host: LibvirtHost, mac: str = A) -> Domain:
    return host.domain(nics=(Nic(mac=mac, network="nat"),))


async def running(host: LibvirtHost, domain: Domain) -> Domain:
    await host.backend.define(domain)
    try:
        await host.backend.start(domain.uuid)
    except BlixardError as error:
        if "libvirt failed to create the network" in error.message or "dnsmasq" in error.message:
            pytest.skip(str(error))
        raise
    return domain


@pytest.fixture
def foreign(host: LibvirtHost) -> Iterator[str]:
    """An inactive foreign network with the same name as the node's NAT network."""
    name = host.networks.nat_name
    path = host.root / "foreign-network.xml"
    path.write_text(f"<network><name>{name}</name><bridge name='{name}'/></network>")
    virsh("net-define", str(path))
    yield name
    virsh("net-undefine", name)


@pytest.mark.parametrize("owner", ["", "c0ffee.n-1"])
def test_network_matches_libvirts_schema_and_records_its_owner(owner: str):
    if not SCHEMA.exists():
        pytest.skip(f"{SCHEMA} is not installed")
    etree = pytest.importorskip("lxml.etree")
    schema = etree.RelaxNG(etree.parse(SCHEMA))
    table = NetworkTable(nat_name="bx-nat", nat_subnet="10.217.9.8/29")
    xml = nat_xml(table, owner, "/var/lib/x.hosts")
    assert schema.validate(etree.fromstring(xml)), schema.error_log
    file = "/var/lib/x.hosts"
    assert read_network(xml) == (owner, "10.217.9.8/29", file, {}, f"{file}-names", "", True)
    root = ElementTree.fromstring(xml)
    assert root.find("ip").attrib == {"address": "10.217.9.9", "prefix": "29"}
    assert root.find("ip/dhcp/range").attrib == {"start": "10.217.9.10", "end": "10.217.9.14"}
    assert root.find("mac").attrib == {"address": "02:62:0a:d9:09:09"}, (
        "the MAC address is the same on all hosts"
    )
    foreign = read_network("<network><name>default</name></network>")
    assert foreign == (None, "", "", {}, "", "", False)


async def test_nat_network_is_transient_and_created_on_demand(host: LibvirtHost):
    name = host.networks.nat_name
    first = host.domain(nics=(Nic(mac=B),))
    await host.backend.define(first)
    await host.backend.start(first.uuid)
    assert name not in virsh("net-list", "--all", "--name").split()
    address = host.networks.nat_subnet.replace(".0/24", ".9")
    stopped = host.domain(nics=(Nic(mac=A, network="nat", address=address),))
    await host.backend.define(stopped)
    domains = [on_nat(host, f"52:54:00:bb:03:1{number}") for number in range(3)]
    await running(host, domains[0])
    assert await host.reserved_addresses() == {A: address}, (
        "a stopped guest has its reservation too"
    )
    await asyncio.gather(*(running(host, domain) for domain in domains[1:]))
    info = virsh("net-info", name).split()
    assert info[info.index("Active:") + 1] == "yes"
    assert info[info.index("Persistent:") + 1] == "no"
    await host.reopen()
    await running(host, on_nat(host))


async def test_a_foreign_network_is_left_alone(host: LibvirtHost, foreign: str):
    before = virsh("net-dumpxml", foreign)
    domain = on_nat(host)
    await host.backend.define(domain)
    with pytest.raises(BlixardError) as caught:
        await host.backend.start(domain.uuid)
    assert caught.value.code is Code.FAILED_PRECONDITION
    assert f"libvirt network '{foreign}' is not managed by Blixard" in caught.value.message
    assert "vm.nat_network" in caught.value.message
    assert virsh("net-dumpxml", foreign) == before


async def test_the_network_of_another_node_is_left_alone(host: LibvirtHost):
    await running(host, on_nat(host))
    owner, host.owner = host.owner, "bxtest-other"
    await host.reopen()
    other = on_nat(host, B)
    try:
        await host.backend.define(other)
        with pytest.raises(BlixardError, match=f"belongs to node '{owner}'") as caught:
            await host.backend.start(other.uuid)
        assert caught.value.code is Code.FAILED_PRECONDITION
    finally:
        await host.backend.undefine(other.uuid, other.directory)
        host.owner = owner
        await host.reopen()


async def test_subnet_that_overlaps_a_host_route_is_refused(host: LibvirtHost):
    bridge = f"{host.networks.nat_name[:-1]}x"
    subnet = host.networks.nat_subnet
    try:
        subprocess.run(("ip", "link", "add", bridge, "type", "bridge"), check=True)
    except (OSError, subprocess.CalledProcessError) as error:
        pytest.skip(f"no bridge can be made here: {error}")
    try:
        address = subnet.replace(".0/24", ".129/25")
        for command in (("address", "add", address, "dev", bridge), ("link", "set", bridge, "up")):
            subprocess.run(("ip", *command), check=True)
        domain = on_nat(host)
        await host.backend.define(domain)
        with pytest.raises(BlixardError) as caught:
            await host.backend.start(domain.uuid)
        assert caught.value.code is Code.FAILED_PRECONDITION
        route = subnet.replace(".0/24", ".128/25")
        assert f"{subnet} overlaps the host's route {route} dev {bridge}" in caught.value.message
    finally:
        subprocess.run(("ip", "link", "delete", bridge), check=True)


@pytest.mark.long
async def test_unreleased_nic_loses_its_link_and_is_removed_at_a_reset(host: LibvirtHost):
    domain = host.domain(nics=(Nic(mac=A), Nic(mac=B)), obeys_shutdown=False)
    await host.backend.define(domain)
    await host.backend.start(domain.uuid)
    await host.wait_booted(domain)
    wanted = msgspec.structs.replace(domain, revision=2, nics=(Nic(mac=B),))
    await host.backend.define(wanted)
    with pytest.raises(BlixardError) as caught:
        await host.backend.update(wanted)
    assert caught.value.code is Code.UNAVAILABLE
    assert f"has not released interface {A}" in caught.value.message
    assert set(await host.live_nics(domain)) == {A, B}
    assert "down" in virsh("domif-getlink", domain.uuid, A)
    assert "up" in virsh("domif-getlink", domain.uuid, B)
    found = await host.backend.observe(domain.uuid)
    assert found is not None
    assert (found.running_revision, found.macs) == (1, (A, B))
    await host.backend.reset(domain.uuid)
    await host.wait_booted(domain, times=2)
    await host.backend.update(wanted)
    assert await host.live_nics(domain) == {B: "user"}


@pytest.mark.long
async def test_lack_of_a_free_port_is_reported(host: LibvirtHost):
    domain = host.domain(nics=())
    await host.backend.define(domain)
    await host.backend.start(domain.uuid)
    for number in range(8):
        path = host.root / f"taken-{number}.xml"
        path.write_text("<interface type='user'><model type='virtio'/></interface>")
        virsh("attach-device", domain.uuid, str(path), "--live")
    wanted = msgspec.structs.replace(domain, revision=2, nics=(Nic(mac=A),))
    await host.backend.define(wanted)
    nics = await host.live_nics(domain)
    assert len(nics) == 8
    keep = tuple(Nic(mac=mac) for mac in nics)
    with pytest.raises(BlixardError) as caught:
        await host.backend.update(msgspec.structs.replace(wanted, nics=(*keep, Nic(mac=A))))
    assert caught.value.code is Code.FAILED_PRECONDITION
    assert f"no free PCI port for interface {A}" in caught.value.message
    assert await host.live_nics(domain) == nics


async def test_new_lease_emits_an_event_and_is_observed(host: LibvirtHost, watcher: Watcher):
    """The lease is written as dnsmasq's helper writes it, by replacing the status file."""
    domain = await running(host, on_nat(host))
    found = await host.backend.observe(domain.uuid)
    assert found is not None
    assert found.addresses == ()
    address = host.networks.nat_subnet.replace(".0/24", ".77")
    lease = {"ip-address": address, "mac-address": A, "expiry-time": 4_000_000_000}
    status = LEASE_DIRECTORY / f"{host.networks.nat_name}.status"
    watcher.seen.clear()
    staging = status.with_suffix(".bxtest")
    staging.write_text(json.dumps([lease]))
    staging.replace(status)
    await watcher.wait_for_event(domain.uuid)
    after = await host.backend.observe(domain.uuid)
    assert after is not None
    assert after.addresses == (address,)
