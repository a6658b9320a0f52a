"""The isolation of tenants with real packets. Hosts and guests are network namespaces."""

from __future__ import annotations

import os
import socket
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import pytest
from msgspec.structs import replace

from blixard.hypervisor.networks.security_policy import FilteredNic, Policy
from blixard.hypervisor.security_groups import loopback
from blixard.hypervisor.security_groups.nftables import NftablesEnforcer
from blixard.model.errors import BlixardError
from tests.hypervisor.networks import test_security_groups as base
from tests.hypervisor.networks.test_links import (
    ARRIVAL_SECONDS,
    check_udp,
    frames,
    ip,
    receives,
    udp,
)
from tests.hypervisor.networks.test_security_groups import OTHER_MAC, PEER_MAC, VM_MAC, Site

pytestmark, site = base.pytestmark, base.site

NIC = FilteredNic("vm", VM_MAC, "", (), network="lan", separated_tenant="red")
FILTERED = NIC._replace(has_address_filter=True, held=("10.20.0.1", "fd00::1"))
TAKEN = {"lan": ("10.20.0.1", "10.20.0.3", "fd00::1", "fd00::3")}
NAT_TENANTS = {VM_MAC: "red", PEER_MAC: "red", OTHER_MAC: "blue"}


def policy(nic: FilteredNic, **more: Any) -> Policy:
    vms = frozenset({nic.uuid})
    return Policy(nics={nic.mac: nic}, filtered_vms=vms, local_vms=vms, **more)


def passes(site: Site, frame: bytes, expected: bool, mac: str = VM_MAC) -> bool:
    with frames(site.vm) as sender, frames(site.peer) as receiver:
        sender.send(b"\xff" * 6 + bytes.fromhex(mac.replace(":", "")) + frame + b"probe")
        return receives(receiver, b"probe", expected)


def arp(address: str) -> bytes:
    sender = bytes.fromhex(VM_MAC.replace(":", "")) + socket.inet_aton(address)
    return bytes.fromhex("0806 0001 0800 06 04 0002") + sender + bytes(10)


def advertisement(target: str, source: str = "fd00::1") -> bytes:
    source_ip, group, target_ip = (
        socket.inet_pton(socket.AF_INET6, text) for text in (source, "ff02::1", target)
    )
    header = bytes.fromhex("86dd 60000000 001d 3a ff") + source_ip + group
    return header + bytes.fromhex("88 00 0000 20000000") + target_ip


def test_a_guest_cannot_send_from_a_taken_address(site: Site) -> None:
    site.apply(policy(FILTERED, taken=TAKEN))
    site.connect(site.other, site.vm, 22)
    site.connect(site.vm, site.other, 22, "fd00::3")
    for frame, expected in (
        (arp("10.20.0.1"), True),
        (arp("10.20.0.100"), True),  # from the LAN's DHCP server, or a floating address
        (arp("10.20.0.3"), False),
        (advertisement("fd00::1"), True),
        (advertisement("fd00::3"), False),
        (advertisement("fd00::1", source="fd00::3"), False),
    ):
        assert passes(site, frame, expected) == expected, frame.hex()
    assert not passes(site, arp("10.20.0.1"), False, OTHER_MAC)
    with udp(site.vm, 0, "10.20.0.3") as sender, udp(site.peer, 9) as receiver:
        sender.sendto(b"data", (site.peer.address, 9))
        assert not receives(receiver, b"data", False)

    site.apply(policy(NIC, taken=TAKEN))
    assert passes(site, arp("10.20.0.3"), True, OTHER_MAC)


def test_a_guest_cannot_send_from_the_gateway_of_its_host(site: Site) -> None:
    ip(
        site.host,
        "address add 10.20.0.200/24 dev br0",
        "route replace default via 10.20.0.254",
        "route replace ::/0 via fe80::1 dev br0",
    )
    site.apply(policy(FILTERED._replace(held=("10.20.0.254",))))
    assert passes(site, arp("10.20.0.1"), True)
    assert not passes(site, arp("10.20.0.254"), False)
    assert not passes(site, advertisement("fe80::1"), False)
    ip(site.host, f"neighbour replace 10.20.0.254 lladdr {VM_MAC} dev br0")
    site.apply(site.policy)
    assert not passes(site, arp("10.20.0.1"), False)


def test_tenants_on_nat_reach_only_their_own_guests_and_the_host(site: Site) -> None:
    gateway = "10.20.0.9"
    ip(site.host, f"address add {gateway}/24 dev br0")
    for guest, address in ((site.vm, "10.20.0.10"), (site.other, "10.20.0.11")):
        ip(guest, f"address add {address}/29 dev eth0")
    site.apply(policy(NIC, nat_tenants=NAT_TENANTS, nat_subnet="10.20.0.8/29"))
    site.connect(site.vm, site.peer, 80)
    site.connect(site.peer, site.other, 80)  # neither is isolated
    site.connect(site.vm, site.host, 80, gateway)
    site.check_refused(site.other, site.vm, 80, "fd00::1")

    def check_both_ways(*, arrives: bool) -> None:
        check_udp(site.vm, site.other, arrives=arrives, to="10.20.0.11")
        check_udp(site.other, site.vm, arrives=arrives, to="10.20.0.10")

    ip(site.vm, f"neighbour replace 10.20.0.11 lladdr {OTHER_MAC} dev eth0")
    ip(site.other, f"neighbour replace 10.20.0.10 lladdr {VM_MAC} dev eth0")
    check_both_ways(arrives=False)

    with site.host.entered(), open("/proc/sys/net/ipv4/ip_forward", "w") as setting:
        setting.write("1")
    ip(site.vm, f"route add 10.20.0.11 via {gateway} src 10.20.0.10")
    ip(site.other, f"route add 10.20.0.10 via {gateway} src 10.20.0.11")
    check_both_ways(arrives=False)
    site.apply(Policy())
    check_both_ways(arrives=True)


def test_a_device_is_separated_until_it_has_left_nat(site: Site) -> None:
    site.enforcer.close()
    site.enforcer = site.start_daemon(nat_bridge="br0")
    site.enforcer.confirm()
    site.apply(policy(NIC))
    check_udp(site.vm, site.other, arrives=False)


@contextmanager
def as_confined_qemu() -> Iterator[None]:
    os.setegid(loopback.GROUP_ID)
    try:
        yield
    finally:
        os.setegid(os.getgid())


def test_a_confined_qemu_reaches_neither_the_loopback_address_nor_nat(site: Site) -> None:
    def connects(address: str, port: int) -> bool:
        target = site.vm if address == site.vm.address else site.host
        family = socket.AF_INET6 if ":" in address else socket.AF_INET
        with target.entered():
            server = socket.create_server(("", port), family=family)
        with server, site.host.entered():
            socket.create_connection((address, port), ARRIVAL_SECONDS).close()
            with as_confined_qemu(), socket.socket(family) as client:
                client.settimeout(ARRIVAL_SECONDS)
                return client.connect_ex((address, port)) == 0

    ip(site.host, "link set lo up", "address add 10.20.0.200/24 dev br0")
    site.enforcer = site.start_daemon(nat_bridge="br0")
    site.policy = Policy(blocks_loopback=True)
    with site.host.entered():
        site.enforcer.prepare({VM_MAC}, has_user_nic=True)
    for address in ("127.0.0.1", "127.0.0.53", "0.0.0.0", "::1", site.vm.address):
        assert not connects(address, 8000), address
    assert connects("127.0.0.53", 53) and connects("10.20.0.200", 8000)

    site.nft("flush", "ruleset")
    assert connects("127.0.0.1", 8000)
    site.apply(site.policy)
    assert not connects("127.0.0.1", 8000)
    site.nft("--file", "-", stdin=f'flush ruleset\ninclude "{site.export_path.parent}/*.nft"\n')
    assert not connects("127.0.0.1", 8000)


def test_an_older_definition_must_have_only_isolated_tap_devices() -> None:
    enforcer, rules = NftablesEnforcer(), policy(NIC)
    enforcer.use(lambda: rules)
    enforcer.check_nics("vm", {VM_MAC: True, PEER_MAC: False})
    with pytest.raises(BlixardError, match="cannot be isolated"):
        enforcer.check_nics("vm", {PEER_MAC: True})
    rules = replace(rules, filtered_vms=frozenset())
    enforcer.check_nics("vm", {PEER_MAC: True})
