"""The devices and filters of cluster networks, with network namespaces as hosts and guests."""

from __future__ import annotations

import asyncio
import socket
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import suppress
from ipaddress import ip_address

import pytest
from msgspec.structs import replace

from blixard.hypervisor.networks import events, firewall, links
from blixard.hypervisor.networks.tools import query, run
from blixard.model.errors import BlixardError
from blixard.model.network import VXLAN_PORT, NetworkRecord, NetworkSpec
from blixard.model.syntax.subnet import host_mac, hosts_address
from tests.support.network.nat import Host, NatNetwork, missing_prerequisite, nat_network

pytestmark = pytest.mark.skipif(bool(missing_prerequisite()), reason=missing_prerequisite())

RED = NetworkRecord(spec=NetworkSpec(name="red", subnet="10.20.0.0/24", mtu=1450), number=1)
BLUE = NetworkRecord(spec=NetworkSpec(name="blue", mtu=1450), number=2)
ARRIVAL_SECONDS, SILENCE_SECONDS = 20.0, 0.3
MAC = "52:54:00:00:00:01"
_ALL_PROTOCOLS, _EXPERIMENTAL_ETHERTYPE = 3, b"\x88\xb5"


@pytest.fixture
def net() -> Iterator[NatNetwork]:
    with nat_network() as network:
        yield network


def ip(host: Host, *commands: str) -> None:
    subprocess.run(
        host.command("ip", "-batch", "-"), input="\n".join(commands).encode(), check=True
    )


def add_bridge(host: Host, record: NetworkRecord) -> None:
    """Create the network's bridge as libvirt does, and separate the bridge from the host."""
    bridge, subnet = links.bridge_name(record.number), record.spec.subnet
    ip(host, f"link add {bridge} up type bridge")
    if subnet:
        address = f"address add {hosts_address(subnet)}/24 dev {bridge}"
        ip(host, f"link set {bridge} address {host_mac(subnet)}", address)
    with host.entered():
        links.isolate_host(record)


def connect(hosts: Sequence[Host], *records: NetworkRecord) -> None:
    for host in hosts:
        peers = [ip_address(other.address) for other in hosts if other is not host]
        with host.entered():
            firewall.ensure_table(records, peers, "blixard-nat")
            for record in records:
                links.connect_vxlan(record, ip_address(host.address), peers)


def cluster(net: NatNetwork, size: int, *records: NetworkRecord) -> list[Host]:
    hosts = [net.add_host() for _ in range(size)]
    for host in hosts:
        for record in records:
            add_bridge(host, record)
    connect(hosts, *records)
    return hosts


def udp(host: Host, port: int = 0, address: str = "") -> socket.socket:
    with host.entered():
        sock = socket.socket(type=socket.SOCK_DGRAM)
    sock.setsockopt(socket.IPPROTO_IP, 19, 1)  # IP_TRANSPARENT: any source address is allowed
    sock.bind((address, port))
    return sock


def frames(host: Host) -> socket.socket:
    with host.entered():
        sock = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(_ALL_PROTOCOLS))
        sock.bind(("eth0", 0))
    return sock


def receives(sock: socket.socket, payload: bytes, expected: bool) -> bool:
    sock.settimeout(ARRIVAL_SECONDS if expected else SILENCE_SECONDS)
    with suppress(TimeoutError):
        while not sock.recv(2000).endswith(payload):
            pass
        return True
    return False


def check_udp(source: Host, target: Host, *, arrives: bool, port: int = 9, to: str = "") -> None:
    with udp(source) as sender, udp(target, port) as receiver:
        sender.sendto(b"x" * 1400, (to or target.address, port))
        assert receives(receiver, b"x", arrives) == arrives


def broadcast(payload: bytes, vlan: int = 0) -> bytes:
    tag = b"\x81\x00" + vlan.to_bytes(2, "big") if vlan else b""
    head = b"\xff" * 6 + bytes.fromhex("5254000000ee") + tag + _EXPERIMENTAL_ETHERTYPE
    return head + payload.rjust(50)


def check_injection(
    sender: Host, to: str, guest: Host, *, arrives: bool, port: int = 600, address: str = ""
) -> None:
    """Send a VXLAN packet for RED from an ordinary socket."""
    header = b"\x08\0\0\0" + RED.vni.to_bytes(3, "big") + b"\0"
    with udp(sender, port, address) as sock, frames(guest) as receiver:
        sock.sendto(header + broadcast(b"injected"), (to, VXLAN_PORT))
        assert receives(receiver, b"injected", arrives) == arrives


def test_guests_reach_only_their_own_network_and_traffic_follows_a_guest(net: NatNetwork) -> None:
    first, second, third = cluster(net, 3, RED, BLUE)
    red = net.add_guest(first, "bxn1", "10.20.0.10")
    moving = net.add_guest(second, "bxn1", "10.20.0.11", MAC)
    blue = net.add_guest(second, "bxn2", "10.20.0.12")
    check_udp(red, moving, arrives=True)
    check_udp(red, blue, arrives=False)
    check_udp(net.add_guest(third, "bxn2", "10.20.0.13"), blue, arrives=True)

    ip(moving, "link delete eth0")
    moved = net.add_guest(third, "bxn1", "10.20.0.11", MAC)
    check_udp(moved, red, arrives=True)
    check_udp(red, moved, arrives=True)


def test_a_guest_reaches_only_dns_and_dhcp_on_its_own_host(net: NatNetwork) -> None:
    own, other = cluster(net, 2, RED)
    guest = net.add_guest(own, "bxn1", "10.20.0.10")
    ip(guest, "route add default via 10.20.0.1")
    for port, arrives in ((53, True), (67, True), (7002, False)):
        check_udp(guest, own, port=port, to="10.20.0.1", arrives=arrives)
    check_udp(guest, own, port=53, arrives=False)  # the host's real address
    check_udp(guest, other, port=53, to="10.20.0.1", arrives=False)
    check_udp(own, own, port=53, to="10.20.0.1", arrives=False)  # as QEMU's user network sends
    with own.entered():
        run("nft", "flush", "ruleset")
    check_udp(guest, own, port=7002, to="10.20.0.1", arrives=False)
    for host, port, arrives in ((own, 53, True), (own, 5000, False), (other, 53, False)):
        with udp(host, port) as sender, udp(guest, 9) as receiver:
            sender.sendto(b"reply", (guest.address, 9))
            assert receives(receiver, b"reply", arrives) == arrives


def test_only_the_kernel_of_a_node_can_send_into_a_network(net: NatNetwork) -> None:
    host, peer = cluster(net, 2, RED)
    guest, outsider = net.add_guest(host, "bxn1", "10.20.0.10"), net.add_host()
    check_injection(peer, host.address, guest, arrives=True)
    check_injection(outsider, host.address, guest, arrives=False)
    # These are the packets that a guest on the network user can have QEMU send.
    check_injection(peer, host.address, guest, arrives=False, port=40000)
    check_injection(host, host.address, guest, arrives=False, port=40000)

    ip(host, "link add blixard-nat up type bridge", "address add 10.21.0.1/24 dev blixard-nat")
    on_nat = net.add_guest(host, "blixard-nat", "10.21.0.2")
    check_injection(on_nat, "10.21.0.1", guest, arrives=False, address=peer.address)

    add_bridge(outsider, RED)
    connect([host, outsider], RED)  # one node has left, and another has joined
    check_injection(peer, host.address, guest, arrives=False)
    check_injection(outsider, host.address, guest, arrives=True)
    with host.entered():
        entries = query("bridge", "fdb", "show", "dev", "bxv1")
    assert {entry["dst"] for entry in entries if "dst" in entry} == {outsider.address}


async def test_a_flushed_firewall_closes_the_network_and_is_noticed(net: NatNetwork) -> None:
    host, peer = cluster(net, 2, RED)
    guest, changed = net.add_guest(host, "bxn1", "10.20.0.10"), asyncio.Event()
    with host.entered(), events.watch_ruleset(changed.set):
        run("nft", "flush", "ruleset")
        await asyncio.wait_for(changed.wait(), ARRIVAL_SECONDS)
    for sender in (peer, net.add_host()):
        check_injection(sender, host.address, guest, arrives=False)
    connect([host, peer], RED)
    check_injection(peer, host.address, guest, arrives=True)


def test_repeating_changes_nothing_and_missing_devices_are_restored(net: NatNetwork) -> None:
    hosts = cluster(net, 2, RED)

    def identities() -> tuple[int, str]:
        with hosts[0].entered():
            (link,) = query("ip", "link", "show", "dev", "bxv1")
            return link["ifindex"], run("nft", "--handle", "list", "ruleset")

    before = identities()
    connect(hosts, RED)
    assert identities() == before
    ip(hosts[0], "link set bxv1 nomaster")
    ip(hosts[1], "link delete bxv1")
    connect(hosts, RED)
    guests = [net.add_guest(host, "bxn1", f"10.20.0.1{n}") for n, host in enumerate(hosts)]
    check_udp(*guests, arrives=True)


def test_hosts_with_ipv6_addresses_carry_a_network(net: NatNetwork) -> None:
    record = replace(RED, spec=replace(RED.spec, mtu=1430))
    first, second = net.add_host(), net.add_host()
    ip(first, f"link add six up type veth peer name six netns {second.namespace}")
    hosts = [
        Host(host.namespace, f"fd00::{n}", "", host.nat, n)
        for n, host in enumerate((first, second), 1)
    ]
    for host in hosts:
        ip(host, "link set six up", f"address add {host.address}/64 dev six nodad")
        add_bridge(host, record)
    connect(hosts, record)
    guests = [net.add_guest(host, "bxn1", f"10.20.0.1{n}") for n, host in enumerate(hosts)]
    check_udp(*guests, arrives=True)


def test_an_unsuitable_host_is_reported(net: NatNetwork) -> None:
    host = net.add_host()
    jumbo = replace(RED, spec=replace(RED.spec, mtu=8950))
    with pytest.raises(BlixardError, match=r"does not fit through wan.* at most 1450"):
        connect([host], jumbo)
    ip(host, "link add br0 type bridge")
    for spec, message in (
        (NetworkSpec(bridge="br1", vlan=5), "br1 does not exist"),
        (NetworkSpec(bridge="wan", vlan=5), "wan is not a bridge"),
        (NetworkSpec(bridge="br0", trunk="5"), "br0 does not filter VLANs"),
    ):
        with host.entered(), pytest.raises(BlixardError, match=message):
            links.connect_vlans(NetworkRecord(spec=spec, number=3))


def vlan_host(net: NatNetwork, *, vlan_aware: bool) -> tuple[Host, Host]:
    """Return a host with the bridge br0, and the switch behind its uplink."""
    host = net.add_host()
    try:
        ip(host, f"link add br0 up type bridge vlan_filtering {int(vlan_aware)}")
        ip(host, "link add link br0 name probe type vlan id 1", "link delete probe")
    except subprocess.CalledProcessError:
        pytest.skip("the kernel has no VLAN support")
    switch = net.add_guest(host, "br0", "10.0.0.1")
    with host.entered():
        (uplink,) = query("ip", "link", "show", "master", "br0")
        run("bridge", "vlan", "add", "dev", uplink["ifname"], "vid", "2-4094")
    return host, switch


def vlan_guest(net: NatNetwork, host: Host, record: NetworkRecord) -> Host:
    add_bridge(host, record)
    with host.entered():
        links.connect_vlans(record)
        links.connect_vlans(record)
    return net.add_guest(host, links.bridge_name(record.number), f"10.0.0.1{record.number}")


def check_vlan(source: Host, sent_tag: int, target: Host, received_tag: int | None) -> None:
    """Check the tag with which a frame arrives: 0 for none, or None if the frame must be lost."""
    if received_tag:  # a packet socket does not see the tag, so an 802.1Q device selects it
        ip(target, f"link add link eth0 name tagged up type vlan id {received_tag}")
    with frames(source) as sender, frames(target) as receiver:
        if received_tag is not None:
            with target.entered():
                receiver.bind(("tagged" if received_tag else "eth0", 0x88B5))
        sender.send(broadcast(b"hello", sent_tag))
        receiver.settimeout(SILENCE_SECONDS if received_tag is None else ARRIVAL_SECONDS)
        if received_tag is None:
            assert not receives(receiver, b"hello", False)
        else:
            while not (received := receiver.recvfrom(100))[0].endswith(b"hello"):
                pass
            assert received[1][2] == socket.PACKET_BROADCAST  # otherwise it is in another VLAN
    if received_tag:
        ip(target, "link delete tagged")


@pytest.mark.parametrize("vlan_aware", [False, True])
def test_a_vlan_network_tags_and_untags_frames(net: NatNetwork, vlan_aware: bool) -> None:
    host, switch = vlan_host(net, vlan_aware=vlan_aware)
    record = NetworkRecord(spec=NetworkSpec(name="dmz", bridge="br0", vlan=20), number=3)
    guest = vlan_guest(net, host, record)
    check_vlan(guest, 0, switch, 20)
    check_vlan(switch, 20, guest, 0)
    for other_tag in (0, 21):
        check_vlan(switch, other_tag, guest, None)
    with host.entered():
        links.disconnect(record.number)
        assert len(query("ip", "link", "show", "master", "br0")) == 1


def test_a_trunk_carries_only_its_vlans(net: NatNetwork) -> None:
    host, switch = vlan_host(net, vlan_aware=True)
    spec = NetworkSpec(name="routers", bridge="br0", vlan=5, trunk="10,20-22")
    guest = vlan_guest(net, host, NetworkRecord(spec=spec, number=3))
    for guest_tag, switch_tag in ((0, 5), (10, 10), (21, 21)):
        check_vlan(guest, guest_tag, switch, switch_tag)
        check_vlan(switch, switch_tag, guest, guest_tag)
    check_vlan(guest, 11, switch, None)
    check_vlan(switch, 0, guest, None)

    with host.entered():
        links.connect_vlans(NetworkRecord(spec=replace(spec, trunk="11,20"), number=3))
    check_vlan(guest, 11, switch, 11)
    check_vlan(guest, 21, switch, None)
