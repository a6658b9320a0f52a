"""Security groups with real packets. Hosts and guests are network namespaces."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from blixard.hypervisor.networks import tools
from blixard.hypervisor.networks.security_policy import FilteredNic, Policy
from blixard.hypervisor.networks.tools import run
from blixard.hypervisor.security_groups import connections, nftables, ruleset
from blixard.hypervisor.security_groups.nftables import NftablesEnforcer
from blixard.model.errors import BlixardError
from blixard.model.security_group import SecurityGroupRecord, SecurityGroupSpec, SecurityRule
from tests.hypervisor.networks.test_links import (
    ARRIVAL_SECONDS,
    SILENCE_SECONDS,
    check_udp,
    frames,
    ip,
    receives,
    udp,
)
from tests.support.network.nat import Host, NatNetwork, missing_prerequisite, nat_network

pytestmark = pytest.mark.skipif(bool(missing_prerequisite()), reason=missing_prerequisite())

VM_MAC, PEER_MAC, OTHER_MAC = (f"52:54:00:00:00:0{number}" for number in (1, 2, 3))
NIC = FilteredNic("vm", VM_MAC, "10.20.0.1", ("web-1",))
HTTP, ANY = SecurityRule(protocol="tcp", ports="80-81"), SecurityRule(protocol="any")


def policy(nic: FilteredNic = NIC, **rules: Any) -> Policy:
    group = SecurityGroupRecord(spec=SecurityGroupSpec(name="web-1", **rules), tenant="team-a")
    return Policy(
        nics={nic.mac: nic},
        groups={"web-1": group},
        selected={("team-a", "role=peer"): (PEER_MAC,)},
        filtered_vms=frozenset({nic.uuid}),
        grouped_vms=frozenset({nic.uuid}),
        local_vms=frozenset({nic.uuid}),
    )


class Site:
    """A host with three guests on one bridge. Only `vm` is in a security group."""

    def __init__(self, net: NatNetwork, stack: ExitStack, export_path: Path) -> None:
        self.net, self.stack, self.export_path = net, stack, export_path
        self.host, self.policy = net.add_host(), Policy()
        self.vms = {"vm"}
        ip(self.host, "link add br0 up type bridge")
        self.vm, self.peer, self.other = (self.add_guest(number) for number in (1, 2, 3))
        self.enforcer = self.start_daemon()
        self.enforcer.confirm()

    def add_guest(self, number: int) -> Host:
        mac = f"52:54:00:00:00:0{number}"
        guest = self.net.add_guest(self.host, "br0", f"10.20.0.{number}", mac, tap=f"vnet{number}")
        ip(guest, f"address add fd00::{number}/64 dev eth0 nodad")
        return guest

    def start_daemon(self, nat_bridge: str = "blixard-nat") -> NftablesEnforcer:
        enforcer = NftablesEnforcer(nat_bridge)
        enforcer.use(lambda: self.policy, self.export_path, lambda uuid: uuid in self.vms)
        self.stack.callback(enforcer.close)
        return enforcer

    def apply(self, new: Policy) -> int:
        self.policy = new
        with self.host.entered():
            return self.enforcer.sync()

    def nft(self, *arguments: str, stdin: str = "") -> str:
        with self.host.entered():
            return run("nft", *arguments, stdin=stdin)

    def connect(
        self, source: Host, target: Host, port: int, address: str = ""
    ) -> tuple[socket.socket, socket.socket]:
        client, server = self._dial(source, target, port, address, ARRIVAL_SECONDS)
        with server:
            accepted = self.stack.enter_context(server.accept()[0])
        assert carries(client, accepted) and carries(accepted, client)
        return client, accepted

    def check_refused(self, source: Host, target: Host, port: int, address: str = "") -> None:
        with pytest.raises(TimeoutError):
            self._dial(source, target, port, address, SILENCE_SECONDS)

    def _dial(
        self, source: Host, target: Host, port: int, address: str, seconds: float
    ) -> tuple[socket.socket, socket.socket]:
        family = socket.AF_INET6 if ":" in address else socket.AF_INET
        with target.entered():
            server = socket.create_server(("", port), family=family, reuse_port=True)
        try:
            with source.entered():
                client = socket.create_connection((address or target.address, port), seconds)
        except OSError:
            server.close()
            raise
        return self.stack.enter_context(client), server


def carries(sender: socket.socket, receiver: socket.socket, expected: bool = True) -> bool:
    sender.send(b"data")
    return receives(receiver, b"data", expected)


def pings(source: Host, target: Host, expected: bool) -> bool:
    with source.entered():
        sock = socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_ICMP)
    with sock:
        sock.sendto(bytes.fromhex("0800 f7fe 0001 0000"), (target.address, 0))
        return receives(sock, bytes.fromhex("0000 fffe 0001 0000"), expected)


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Site]:
    with nat_network() as net, ExitStack() as stack:
        yield Site(net, stack, tmp_path / "groups.nft")


def test_rules_match_ports_addresses_and_labels(site: Site) -> None:
    by_address = SecurityRule(protocol="udp", ports="9", address="10.20.0.3/32")
    by_address6 = SecurityRule(protocol="tcp", ports="22", address="fd00::3/128")
    by_label = SecurityRule(protocol="any", label="role=peer")
    assert site.apply(policy(ingress=(HTTP, by_address, by_address6))) == 1
    site.connect(site.peer, site.vm, 81)
    site.connect(site.peer, site.vm, 80, "fd00::1")
    site.check_refused(site.peer, site.vm, 82)
    site.connect(site.other, site.vm, 22, "fd00::1")
    site.check_refused(site.peer, site.vm, 22, "fd00::1")
    check_udp(site.other, site.vm, arrives=True)
    check_udp(site.peer, site.vm, arrives=False)
    assert not pings(site.peer, site.vm, False)
    site.connect(site.peer, site.other, 82)  # VMs without groups are not filtered

    site.apply(policy(ingress=(by_label,)))
    assert pings(site.peer, site.vm, True)
    site.connect(site.peer, site.vm, 82)
    site.check_refused(site.other, site.vm, 82)

    assert site.apply(Policy()) == 0
    site.connect(site.other, site.vm, 82)
    assert (site.nft("list", "tables"), site.export_path.exists()) == ("", False)


def test_only_replies_pass_without_a_rule(site: Site) -> None:
    site.apply(policy())
    site.connect(site.vm, site.peer, 80)
    site.connect(site.vm, site.peer, 80, "fd00::2")
    assert pings(site.vm, site.peer, True)
    with udp(site.vm, 5000) as guest, udp(site.peer, 53) as server, udp(site.peer, 54) as stranger:
        large = b"x" * 4000  # three fragments
        guest.sendto(large + b"query", (site.peer.address, 53))
        server.settimeout(ARRIVAL_SECONDS)
        assert server.recv(5000) == large + b"query"
        stranger.sendto(b"unasked", (site.vm.address, 5000))
        server.sendto(large, (site.vm.address, 5000))
        guest.settimeout(ARRIVAL_SECONDS)
        assert guest.recv(5000) == large


def test_egress_rules_restrict_only_new_connections_of_the_guest(site: Site) -> None:
    site.apply(policy(ingress=(HTTP,), egress=(SecurityRule(protocol="any", label="role=peer"),)))
    site.connect(site.vm, site.peer, 443)
    site.check_refused(site.vm, site.other, 443)
    site.connect(site.other, site.vm, 80)
    # A packet to the labelled VM's MAC address must not open the way to another IP address.
    with udp(site.vm, 5000) as sender, udp(site.other, 9) as receiver:
        for mac in (PEER_MAC, OTHER_MAC):
            ip(site.vm, f"neighbour replace {site.other.address} lladdr {mac} dev eth0")
            sender.sendto(b"leak", (site.other.address, 9))
        assert not receives(receiver, b"leak", False)


def test_a_change_ends_only_the_connections_of_removed_rules(site: Site) -> None:
    site.apply(policy())
    site.apply(policy(ingress=(HTTP, SecurityRule(protocol="tcp", ports="22"))))
    site.nft("flush", "set", "bridge", ruleset.TABLE, "resuming")
    kept, removed = (site.connect(site.peer, site.vm, port) for port in (80, 22))
    client, server = site.connect(site.vm, site.peer, 443)
    site.apply(policy(ingress=(HTTP,)))
    site.nft("flush", "set", "bridge", ruleset.TABLE, "resuming")
    assert carries(*kept) and carries(server, client)
    assert not carries(*removed, expected=False)


def test_a_guest_cannot_spoof(site: Site) -> None:
    site.apply(policy())

    def arrives(source_mac: str, body: bytes, expected: bool) -> bool:
        with frames(site.vm) as sender, frames(site.peer) as receiver:
            sender.send(b"\xff" * 6 + bytes.fromhex(source_mac.replace(":", "")) + body + b"probe")
            return receives(receiver, b"probe", expected)

    def arp(mac: str, address: str) -> bytes:
        sender = bytes.fromhex(mac.replace(":", "")) + socket.inet_aton(address)
        return bytes.fromhex("0806 0001 0800 06 04 0002") + sender + bytes(10)

    own = arp(VM_MAC, site.vm.address)
    assert arrives(VM_MAC, own, True)
    assert not arrives(OTHER_MAC, own, False)
    assert not arrives(VM_MAC, arp(OTHER_MAC, site.vm.address), False)
    assert not arrives(VM_MAC, arp(VM_MAC, site.other.address), False)
    assert not arrives(VM_MAC, b"\x81\x00\x00\x05" + own, False)  # a VLAN tag
    for port, address, expected in ((0, "", True), (0, site.other.address, False), (67, "", False)):
        with udp(site.vm, port, address) as sender, udp(site.peer, 68) as receiver:
            sender.sendto(b"offer", (site.peer.address, 68))
            assert receives(receiver, b"offer", expected) == expected


def test_a_new_device_is_blocked_until_it_is_classified(site: Site) -> None:
    site.policy = policy(
        NIC._replace(mac="52:54:00:00:00:04", address="10.20.0.4"), ingress=(HTTP,)
    )
    with site.host.entered():
        site.enforcer.prepare({"52:54:00:00:00:04"})
    new = site.add_guest(4)
    with frames(new) as sender, frames(site.peer) as receiver:
        sender.send(b"\xff" * 6 + bytes.fromhex("525400000004 8035") + b"early")
        assert not receives(receiver, b"early", False)
    site.apply(site.policy)
    site.connect(site.peer, new, 80)
    site.check_refused(site.peer, new, 22)

    site.apply(replace(site.policy, nics={}))  # the guest has not released a removed interface
    site.check_refused(site.peer, new, 80)


@pytest.mark.parametrize("egress", [(), (SecurityRule(protocol="tcp", ports="443"),)])
def test_connections_continue_on_the_target_of_a_migration(
    site: Site, egress: tuple[SecurityRule, ...], monkeypatch: pytest.MonkeyPatch
) -> None:
    """The connections were opened before this host filtered the guest, so they have no record."""
    incoming, outgoing = site.connect(site.peer, site.vm, 80), site.connect(site.vm, site.peer, 443)
    forgotten = site.connect(site.vm, site.peer, 443)
    site.apply(policy(NIC._replace(mac="52:54:00:00:00:09")))
    site.apply(policy(NIC._replace(is_migrating=True), ingress=(HTTP,), egress=egress))
    for client, server in (incoming, outgoing):
        assert carries(server, client) and carries(client, server)
    site.check_refused(site.peer, site.vm, 22)

    monkeypatch.setattr(nftables, "RESUME_SECONDS", 0)
    site.apply(policy(ingress=(HTTP,), egress=egress))
    site.nft("flush", "set", "bridge", ruleset.TABLE, "resuming_idle")  # as after a day
    assert carries(*outgoing[::-1])
    assert not carries(*forgotten[::-1], expected=False)


async def test_a_flushed_ruleset_blocks_the_guest_until_the_table_is_restored(site: Site) -> None:
    site.apply(policy(ingress=(HTTP,)))
    client, server = site.connect(site.vm, site.peer, 443)
    site.connect(site.peer, site.other, 22)
    changed = asyncio.Event()
    with site.host.entered(), site.enforcer.watch(changed.set):
        run("nft", "flush", "ruleset")
        await asyncio.wait_for(changed.wait(), ARRIVAL_SECONDS)
    check_udp(site.peer, site.vm, arrives=False)
    check_udp(site.vm, site.peer, arrives=False)
    check_udp(site.peer, site.other, arrives=True)
    site.apply(site.policy)
    assert carries(server, client)
    site.connect(site.peer, site.vm, 80)
    site.check_refused(site.peer, site.vm, 22)


def test_the_filters_outlast_the_daemon_and_its_unconfirmed_state(site: Site) -> None:
    site.apply(policy(ingress=(HTTP,)))
    site.enforcer.close()
    site.check_refused(site.peer, site.vm, 22)
    for reload in ("flush ruleset", ""):
        site.nft("--file", "-", stdin=f'{reload}\ninclude "{site.export_path.parent}/*.nft"\n')
        site.check_refused(site.peer, site.vm, 22)
        site.connect(site.peer, site.vm, 80)

    site.enforcer = site.start_daemon()
    for outdated in (Policy(), policy(ingress=(ANY,))):
        site.apply(outdated)
        site.check_refused(site.peer, site.vm, 22)
    site.enforcer.confirm()
    site.apply(site.policy)
    site.connect(site.peer, site.vm, 22)


def test_a_host_without_nftables_refuses_starts_and_disconnects_running_guests(
    site: Site, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    (tmp_path / "ip").symlink_to(run("sh", "-c", "command -v ip").strip())
    with monkeypatch.context() as patch:
        patch.setattr(tools, "_PATH", str(tmp_path))
        assert site.apply(Policy()) == 0
        site.policy = policy(ingress=(HTTP,))
        with site.host.entered(), pytest.raises(BlixardError, match="install nftables"):
            site.enforcer.prepare({VM_MAC})
    check_udp(site.peer, site.vm, arrives=False)
    check_udp(site.peer, site.other, arrives=True)

    site.enforcer = site.start_daemon()
    site.enforcer.confirm()
    site.apply(site.policy)
    site.connect(site.peer, site.vm, 80)


def test_allowed_connections_open_while_the_connection_sets_are_full(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(connections, "CONNECTIONS_MAX", 2)
    site.apply(policy(ingress=(HTTP,)))
    for _ in range(6):
        site.connect(site.peer, site.vm, 80)
    site.check_refused(site.peer, site.vm, 22)


def test_an_older_definition_must_have_only_filtered_interfaces() -> None:
    enforcer = NftablesEnforcer()
    enforcer.use(policy)
    enforcer.check_nics("vm", {VM_MAC: True})
    enforcer.check_nics("unfiltered", {PEER_MAC: False})
    for nics in ({VM_MAC: False}, {VM_MAC: True, PEER_MAC: True}):
        with pytest.raises(BlixardError, match="former interface"):
            enforcer.check_nics("vm", nics)


@pytest.mark.parametrize(
    "restored",
    [
        Policy(),
        policy(FilteredNic("other", OTHER_MAC, "", ("web-1",)), ingress=(ANY,)),
        policy(NIC._replace(uuid="same-mac"), ingress=(ANY,)),
    ],
)
def test_a_filtered_guest_is_disconnected_while_the_state_lacks_its_vm(
    site: Site, restored: Policy
) -> None:
    site.connect(site.peer, site.vm, 80)
    site.apply(policy(ingress=(HTTP,)))
    site.vms.clear()
    site.vms.update(restored.filtered_vms)
    for _ in range(2):
        site.enforcer.close()
        site.enforcer = site.start_daemon()
        site.enforcer.confirm()
        site.apply(restored)
        check_udp(site.peer, site.vm, arrives=False)
        check_udp(site.peer, site.other, arrives=True)
    site.vms.add("vm")
    site.apply(policy(ingress=(HTTP,)))
    site.connect(site.peer, site.vm, 80)
    site.check_refused(site.peer, site.vm, 22)
