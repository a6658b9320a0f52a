"""Addresses as the host's own DHCP server keeps them, asked as a guest's client asks."""

from __future__ import annotations

import re
import subprocess
import time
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
from blixard.model.subnet import in_turn
from tests.hypervisor.hosts import LIBVIRT_URI, PATIENCE_SECONDS
from tests.support.network.dhcp import lease, veth_pair

pytestmark = pytest.mark.libvirt

TABLE = NetworkTable(nat_name="bxkeep", nat_subnet="10.217.251.0/24")
OWNER = "bxtest-keep"
A, B, C = (f"52:54:00:bb:04:0{at}" for at in (1, 2, 3))
X, Y = "10.217.251.50", "10.217.251.51"
FIRST, SECOND = list(in_turn(TABLE.nat_subnet, C))[:2]
CLONES = partial(lease, machine_id=b"12345678")  # one disk, copied: their clients say one thing


@pytest.fixture
def connect() -> Iterator[Any]:
    libvirt = pytest.importorskip("libvirt")
    try:
        found = libvirt.open(LIBVIRT_URI)
    except libvirt.libvirtError as error:
        pytest.skip(str(error))
    yield found
    found.close()


NOW, BEFORE = "as it is made now", "as version 0.6.0 made it"


@pytest.fixture
def interface(connect: Any, request: pytest.FixtureRequest) -> Iterator[str]:
    """A cable into a network, which runs on as it was made when a newer version comes."""
    file = hosts_file(TABLE.nat_name)
    xml = nat_xml(TABLE, OWNER, str(file))
    if getattr(request, "param", NOW) == BEFORE:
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
        pytest.skip(f"no cable can be made here: {error.stderr}")
    finally:
        network.destroy()
        file.unlink(missing_ok=True)


def kept(connect: Any) -> dict[str, str]:
    found = read_network(connect.networkLookupByName(TABLE.nat_name).XMLDesc())
    return (
        read_hosts(Path(found.hosts_file).read_text())
        if found.hosts_file
        else dict(found.reservations)
    )


def leased(ask: Any, interface: str, mac: str, wanted: str) -> None:
    """The server reads what it is to keep a moment after libvirt has told it to."""
    deadline = time.monotonic() + PATIENCE_SECONDS
    while (found := ask(interface, mac)) != wanted:
        assert time.monotonic() < deadline, (found, wanted)


def test_a_host_that_never_had_a_network_keeps_addresses_too(
    connect: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """libvirt makes the directory with the first one, and this comes before it."""
    monkeypatch.setattr(dhcp, "DIRECTORY", tmp_path / "dnsmasq")
    file = create_hosts_file(connect, TABLE.nat_name, OWNER)
    assert (file.read_text(), file.parent.stat().st_mode & 0o777) == ("", 0o755)


@pytest.mark.parametrize("interface", [NOW, BEFORE], indirect=True)
def test_clones_with_one_machine_id_have_their_own_addresses(connect: Any, interface: str) -> None:
    update_reservations(connect, TABLE.nat_name, OWNER, {A: X, B: Y})
    leased(CLONES, interface, A, X)
    for _ in range(2):
        assert CLONES(interface, B) == Y
        assert CLONES(interface, A) == X
        assert CLONES(interface, A, renewing=X) == X


def test_an_address_is_kept_for_one_guest_until_it_is_given_up(
    connect: Any, interface: str
) -> None:
    update_reservations(connect, TABLE.nat_name, OWNER, {A: FIRST})
    leased(lease, interface, A, FIRST)
    assert lease(interface, C) == SECOND, "the order that new addresses are drawn in"
    update_reservations(connect, TABLE.nat_name, OWNER, {B: FIRST})
    assert kept(connect) == {B: FIRST}, "who had it is kept nothing else"
    update_reservations(connect, TABLE.nat_name, OWNER, {A: X}, released_macs=(B, C))
    assert kept(connect) == {A: X}
    hosts_file(TABLE.nat_name).unlink()
    update_reservations(connect, TABLE.nat_name, OWNER, {B: Y})
    assert kept(connect) == {B: Y}, "no domain has another"


def test_what_is_no_guests_or_no_network_of_ours_is_left_alone(
    connect: Any, interface: str
) -> None:
    update_reservations(connect, TABLE.nat_name, OWNER, {A: "10.217.250.5", B: "10.217.251.1"})
    update_reservations(connect, TABLE.nat_name, "another", {A: X})
    update_reservations(connect, "bxnone", OWNER, {A: X})
    assert kept(connect) == {}
