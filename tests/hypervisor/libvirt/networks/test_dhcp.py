"""Address reservations in the host's real DHCP server, tested with a DHCP client."""

from __future__ import annotations

import re
import subprocess
import time
import uuid
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from blixard.hypervisor.libvirt.networks import dhcp
from blixard.hypervisor.libvirt.networks.dhcp import (
    create_hosts_file,
    hosts_file,
    update_reservations,
)
from blixard.hypervisor.libvirt.xml.network import nat_xml, read_hosts, read_network
from blixard.hypervisor.networks.table import NetworkTable
from blixard.model.syntax.subnet import in_turn
from tests.hypervisor.hosts import LIBVIRT_URI, TIMEOUT_SECONDS
from tests.support.network.dhcp import lease, veth_pair
from tests.support.waiting import wait_until

pytestmark = pytest.mark.libvirt

TABLE = NetworkTable(nat_name="bxkeep", nat_subnet="10.217.251.0/24")
OWNER = "bxtest-keep"
A, B, C = (f"52:54:00:bb:04:0{at}" for at in (1, 2, 3))
X, Y = "10.217.251.50", "10.217.251.51"
FIRST, SECOND = list(in_turn(TABLE.nat_subnet, C))[:2]
lease_as_clone = partial(
    lease, machine_id=b"12345678"
)  # clones of one disk send the same client ID


@pytest.fixture
def connect() -> Iterator[Any]:
    libvirt = pytest.importorskip("libvirt")
    try:
        found = libvirt.open(LIBVIRT_URI)
    except libvirt.libvirtError as error:
        pytest.skip(str(error))
    yield found
    found.close()


CURRENT, LEGACY = "current network", "network of version 0.6.0"


@pytest.fixture
def interface(connect: Any, request: pytest.FixtureRequest) -> Iterator[str]:
    """A veth interface on a network. A running network keeps its definition across an upgrade."""
    # A legacy network gets no reservation for an address that an earlier test has left leased.
    dhcp.remove_files(TABLE.nat_name, TABLE.nat_name)
    file = hosts_file(TABLE.nat_name)
    xml = nat_xml(TABLE, OWNER, str(file))
    if getattr(request, "param", CURRENT) == LEGACY:
        xml = re.sub(r"<dnsmasq:options>.*</dnsmasq:options>|<mac [^>]*>", "", xml, flags=re.S)
    else:
        file.write_text("")
    try:
        network = connect.networkCreateXML(xml)
    except Exception as error:
        pytest.skip(f"no network can be made here: {error}")
    try:
        with veth_pair(TABLE.nat_name, "bxkeepc") as name:
            yield name
    except subprocess.CalledProcessError as error:
        pytest.skip(f"cannot create a veth pair: {error.stderr}")
    finally:
        network.destroy()
        file.unlink(missing_ok=True)


def reservations(connect: Any) -> dict[str, str]:
    found = read_network(connect.networkLookupByName(TABLE.nat_name).XMLDesc())
    return (
        read_hosts(Path(found.hosts_file).read_text())
        if found.hosts_file
        else dict(found.reservations)
    )


def wait_for_lease(request_lease: Any, interface: str, mac: str, wanted: str) -> None:
    """Retry, because the server reloads its reservations shortly after libvirt changes them."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while (found := request_lease(interface, mac)) != wanted:
        assert time.monotonic() < deadline, (found, wanted)


def test_hosts_file_is_created_on_a_host_that_never_had_a_network(
    connect: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """libvirt creates the directory with the first network, which starts after this call."""
    monkeypatch.setattr(dhcp, "DIRECTORY", tmp_path / "dnsmasq")
    file = create_hosts_file(connect, TABLE.nat_name, OWNER)
    assert (file.read_text(), file.parent.stat().st_mode & 0o777) == ("", 0o755)


# LEGACY is first, because dnsmasq can still record a lease after its network has been destroyed.
@pytest.mark.parametrize("interface", [LEGACY, CURRENT], indirect=True)
def test_clones_with_one_machine_id_have_their_own_addresses(connect: Any, interface: str) -> None:
    update_reservations(connect, TABLE.nat_name, OWNER, {A: X, B: Y})
    wait_for_lease(lease_as_clone, interface, A, X)
    for _ in range(2):
        assert lease_as_clone(interface, B) == Y
        assert lease_as_clone(interface, A) == X
        assert lease_as_clone(interface, A, renewing=X) == X


def test_address_is_reserved_for_one_guest_until_it_is_released(
    connect: Any, interface: str
) -> None:
    update_reservations(connect, TABLE.nat_name, OWNER, {A: FIRST})
    wait_for_lease(lease, interface, A, FIRST)
    assert lease(interface, C) == SECOND, "addresses are allocated in the expected order"
    update_reservations(connect, TABLE.nat_name, OWNER, {B: FIRST})
    assert reservations(connect) == {B: FIRST}, "the previous owner has no reservation left"
    update_reservations(connect, TABLE.nat_name, OWNER, {A: X}, released_macs=(B, C))
    assert reservations(connect) == {A: X}
    hosts_file(TABLE.nat_name).unlink()
    update_reservations(connect, TABLE.nat_name, OWNER, {B: Y})
    assert reservations(connect) == {B: Y}, "no other reservation is restored"


def wait_until_libvirt_lists_lease(connect: Any, mac: str, address: str) -> None:
    network = connect.networkLookupByName(TABLE.nat_name)
    wait_until(lambda: [entry["ipaddr"] for entry in network.DHCPLeases(mac)] == [address])


def test_address_of_a_deleted_vm_is_leased_to_its_next_owner(connect: Any, interface: str) -> None:
    update_reservations(connect, TABLE.nat_name, OWNER, {A: X})
    wait_for_lease(lease, interface, A, X)
    wait_until_libvirt_lists_lease(connect, A, X)
    update_reservations(connect, TABLE.nat_name, OWNER, {}, released_macs=(A,))
    update_reservations(connect, TABLE.nat_name, OWNER, {B: X})
    assert reservations(connect) == {B: X}
    wait_for_lease(lease, interface, B, X)

    update_reservations(connect, TABLE.nat_name, OWNER, {A: Y})  # the VM is created again
    wait_for_lease(lease, interface, A, Y)
    assert lease(interface, B) == X


def test_connected_guest_without_a_reservation_keeps_its_lease(
    connect: Any, interface: str
) -> None:
    port = connect.networkLookupByName(TABLE.nat_name).portCreateXML(
        f"<networkport><uuid>{uuid.uuid4()}</uuid><owner><name>guest</name>"
        f"<uuid>{uuid.uuid4()}</uuid></owner><mac address='{C}'/></networkport>"
    )
    assert lease(interface, C) == FIRST
    wait_until_libvirt_lists_lease(connect, C, FIRST)
    update_reservations(connect, TABLE.nat_name, OWNER, {A: X, B: FIRST})
    wait_for_lease(lease, interface, A, X)  # dnsmasq has read the file
    assert lease(interface, B) != FIRST

    port.delete()
    update_reservations(connect, TABLE.nat_name, OWNER, {B: FIRST})  # as at the next start
    wait_for_lease(lease, interface, B, FIRST)


def test_invalid_addresses_and_foreign_networks_are_ignored(connect: Any, interface: str) -> None:
    update_reservations(connect, TABLE.nat_name, OWNER, {A: "10.217.250.5", B: "10.217.251.1"})
    update_reservations(connect, TABLE.nat_name, "another", {A: X})
    update_reservations(connect, "bxnone", OWNER, {A: X})
    assert reservations(connect) == {}
