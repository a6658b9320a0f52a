"""Security groups pass the traffic of ordinary guests. Hosts and guests are network namespaces."""

from __future__ import annotations

import socket
import struct
import subprocess
from pathlib import Path

import pytest
from msgspec.structs import replace

from blixard.hypervisor.networks.tools import query
from blixard.hypervisor.security_groups import nftables, taps
from blixard.hypervisor.security_groups.ruleset import TABLE
from blixard.model.security_group import SecurityRule
from tests.hypervisor.networks import test_security_groups as base
from tests.hypervisor.networks.test_links import check_udp, ip, receives, udp
from tests.hypervisor.networks.test_security_groups import (
    HTTP,
    NIC,
    OTHER_MAC,
    PEER_MAC,
    VM_MAC,
    Site,
    carries,
    policy,
)
from tests.support.network.nat import Host
from tests.support.waiting import wait_until

pytestmark, site = base.pytestmark, base.site

FLOATING = "10.20.0.100"
KEEPALIVED = f"""
vrrp_instance web {{
    version 3
    interface eth0
    virtual_router_id 7
    priority %d
    advert_int 0.2
    virtual_ipaddress {{
        {FLOATING}/24
    }}
}}
"""


def expire(site: Site, *sets: str) -> None:
    """Empty the sets whose entries last for minutes, and the given sets."""
    for name in ("resuming", "ingress_recent_ip_team-a", "egress_recent_ip_team-a", *sets):
        site.nft("flush", "set", "bridge", TABLE, name)


def has_lasting_records(site: Site) -> bool:
    return any(
        "elements" in site.nft("list", "set", "bridge", TABLE, f"{way}_{kind}_ip_team-a")
        for way in ("ingress", "egress")
        for kind in ("established", "half_closed")
    )


def raw_socket(site: Site, host: Host, protocol: int) -> socket.socket:
    with host.entered():
        return site.stack.enter_context(socket.socket(socket.AF_INET, socket.SOCK_RAW, protocol))


@pytest.mark.parametrize("guest_is_client", [False, True])
def test_a_connection_is_recorded_until_both_sides_have_closed(
    site: Site, guest_is_client: bool
) -> None:
    site.apply(policy(ingress=(HTTP,), egress=(HTTP,)))
    ends = (site.vm, site.peer) if guest_is_client else (site.peer, site.vm)
    for order in (1, -1):
        first, second = site.connect(*ends, 80)[::order]
        first.shutdown(socket.SHUT_WR)
        assert second.recv(1) == b""
        expire(site, "resuming_idle")
        assert has_lasting_records(site) and carries(second, first)
        second.close()
        assert first.recv(1) == b""
        assert not has_lasting_records(site)

    client, _ = site.connect(*ends, 80)
    client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    client.close()  # sends RST
    wait_until(lambda: not has_lasting_records(site), "the reset has ended the record")


@pytest.mark.parametrize("egress", [(), (HTTP,)])
def test_idle_connections_continue_long_after_a_migration(
    site: Site, egress: tuple[SecurityRule, ...], monkeypatch: pytest.MonkeyPatch
) -> None:
    incoming, forbidden = (site.connect(site.peer, site.vm, port) for port in (80, 22))
    idle, half_closed = (site.connect(site.vm, site.peer, 80) for _ in range(2))
    half_closed[0].shutdown(socket.SHUT_WR)
    monkeypatch.setattr(nftables, "RESUME_SECONDS", 0)
    site.apply(policy(NIC._replace(is_migrating=True), ingress=(HTTP,), egress=egress))
    site.enforcer.close()
    site.enforcer = site.start_daemon()
    site.enforcer.confirm()
    site.apply(policy(ingress=(HTTP, SecurityRule(protocol="icmp")), egress=egress))
    expire(site)
    for client, server in (incoming, idle, half_closed):
        assert carries(server, client)
    assert not carries(*forbidden, expected=False)
    site.check_refused(site.peer, site.vm, 40000)


def test_a_removed_rule_ends_its_connections_right_after_a_migration(site: Site) -> None:
    site.apply(policy(NIC._replace(is_migrating=True), ingress=(base.ANY,)))
    connection = site.connect(site.peer, site.vm, 80)
    client, server = site.connect(site.vm, site.peer, 80)
    site.apply(policy())
    assert carries(server, client)
    assert not carries(*connection, expected=False)


def test_a_guest_answers_igmp_queries(site: Site) -> None:
    site.apply(policy(egress=(HTTP,)))
    ip(site.host, "link set br0 type bridge mcast_snooping 0")
    group = socket.inet_aton("239.1.1.3")
    guest, querier = (raw_socket(site, host, socket.IPPROTO_IGMP) for host in (site.vm, site.peer))
    for sock, host in ((guest, site.vm), (querier, site.peer)):
        address = socket.inet_aton(host.address)
        sock.setsockopt(socket.IPPROTO_IP, socket.IP_MULTICAST_IF, address)
        sock.setsockopt(socket.IPPROTO_IP, socket.IP_MULTICAST_LOOP, 0)
        sock.setsockopt(socket.IPPROTO_IP, socket.IP_ADD_MEMBERSHIP, group + address)
    general_query = bytes.fromhex("11 01 eefe 00000000")
    querier.sendto(general_query, ("224.0.0.1", 0))
    # The guest's kernel sends a report of IGMPv2 only after it has seen a query of that version.
    assert receives(querier, bytes.fromhex("16 00 f9fa") + group, True)
    guest.sendto(general_query, ("224.0.0.1", 0))
    assert not receives(querier, general_query, False)


def test_a_rule_matches_a_protocol_number_and_a_group(site: Site) -> None:
    rules = policy(ingress=(SecurityRule(protocol="253", group="peers"),))
    site.apply(replace(rules, selected={("team-a", "peers"): (PEER_MAC,)}))
    for sender, protocol, arrives in (
        (site.peer, 253, True),
        (site.peer, 254, False),
        (site.other, 253, False),
    ):
        receiver = raw_socket(site, site.vm, protocol)
        raw_socket(site, sender, protocol).sendto(b"data", (site.vm.address, 0))
        assert receives(receiver, b"data", arrives) == arrives


def test_a_guest_sends_only_from_the_allowed_addresses(site: Site) -> None:
    site.apply(policy(allowed_addresses=("10.20.0.96/28", f"{FLOATING}/32")))
    for address, port, arrives in (
        ("10.20.0.97", 0, True),
        ("10.20.0.112", 0, False),
        (FLOATING, 67, False),
    ):
        with udp(site.vm, port, address) as sender, udp(site.peer, 68) as receiver:
            sender.sendto(b"data", (site.peer.address, 68))
            assert receives(receiver, b"data", arrives) == arrives


@pytest.mark.slow
def test_keepalived_moves_a_floating_address(site: Site, tmp_path: Path) -> None:
    def start(host: Host, priority: int) -> subprocess.Popen[bytes]:
        (config := tmp_path / f"{priority}.conf").write_text(KEEPALIVED % priority)
        files = (f"--use-file={config}", f"--pid={config}.pid", f"--vrrp_pid={config}.vrrp")
        command = host.command("keepalived", "--dont-fork", "--vrrp", "--no-syslog", *files)
        process = site.stack.enter_context(subprocess.Popen(command))
        site.stack.callback(process.terminate)
        return process

    def holds_address(host: Host) -> bool:
        with host.entered():
            return bool(query("ip", "address", "show", "to", FLOATING))

    def check_served_by(master: Host, backup: Host) -> None:
        wait_until(lambda: holds_address(master) and not holds_address(backup), "the election")
        site.connect(site.other, master, 80, FLOATING)
        site.check_refused(site.other, master, 22, FLOATING)

    vrrp = SecurityRule(protocol="vrrp", group="web-1")
    rules = policy(ingress=(HTTP, vrrp), allowed_addresses=(f"{FLOATING}/32",))
    nics = {VM_MAC: NIC, PEER_MAC: NIC._replace(mac=PEER_MAC, address=site.peer.address)}
    site.apply(replace(rules, nics=nics, selected={("team-a", "web-1"): tuple(nics)}))
    start(site.peer, 100)
    check_served_by(site.peer, site.vm)
    preferred = start(site.vm, 200)
    check_served_by(site.vm, site.peer)  # the peer yields only if VRRP passes the filters
    preferred.terminate()
    check_served_by(site.peer, site.vm)


@pytest.mark.parametrize("first_byte", ["3a", "fe"])
def test_a_device_whose_address_udev_has_replaced_is_never_unfiltered(
    site: Site, first_byte: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(taps, "STATUS_DIRECTORY", tmp_path)
    for number in (1, 3):
        ip(site.host, f"link set vnet{number} address {first_byte}:11:22:33:44:0{number}")
    site.apply(policy(ingress=(HTTP,)))
    check_udp(site.peer, site.vm, arrives=False)
    assert site.enforcer.recheck_seconds()

    for device, mac in (("vnet1", VM_MAC), ("vnet3", OTHER_MAC)):
        nic = f"<interface><mac address='{mac}'/><target dev='{device}'/></interface>"
        status = f"<domstatus><domain><devices>{nic}</devices></domain></domstatus>"
        (tmp_path / f"{device}.xml").write_text(status)
    site.apply(site.policy)
    assert site.enforcer.recheck_seconds() is None
    site.connect(site.other, site.vm, 80)
    site.check_refused(site.other, site.vm, 22)
    site.connect(site.peer, site.other, 22)
