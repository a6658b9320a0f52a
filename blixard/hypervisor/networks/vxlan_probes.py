"""Tests whether the VXLAN packets of other hosts arrive at this host.

A probe is a VXLAN packet with a VNI that no network has. The kernel owns the VXLAN port, so an
nftables set behind the host's firewall records the arrivals. Probes are not answered: each host
sends its own. See docs/design/networks.md#probing-vxlan-paths.
"""

from __future__ import annotations

import json
import socket
from collections import Counter
from collections.abc import Collection, Mapping
from contextlib import suppress
from ipaddress import ip_address
from typing import NamedTuple

from blixard.hypervisor.networks.firewall import SOURCE_PORTS
from blixard.hypervisor.networks.links import Address, resolve
from blixard.hypervisor.networks.tools import run
from blixard.model.network import PROBE_VNI, SMALL_PROBE_MTU, VXLAN_PORT

TABLE = "blixard_vxlan_probes"
ROUND_SECONDS = 10.0
MISSED_ROUNDS_MAX = 4
SETTLING_ROUNDS = 5
"""A peer gets no result before this round, so that the peer has seen this host's probes by then."""

_HEADER = b"\x08\0\0\0" + PROBE_VNI.to_bytes(3, "big") + b"\0" + bytes(14)  # VXLAN and Ethernet
_UDP_HEADER_BYTES = 8
_OWN_MARK = 0x00000B1E
_IP_MTU_DISCOVER, _IP_PMTUDISC_DONT = 10, 0
_FAMILIES = {4: "ip", 6: "ip6"}


class Peer(NamedTuple):
    """Another host's address or name, and the MTUs of the networks that both hosts offer."""

    host: str
    mtus: frozenset[int]


class _Path(NamedTuple):
    node: str
    address: Address
    mtus: frozenset[int]


class VxlanProber:
    """Call `run_round` every `ROUND_SECONDS`. After a longer pause, use a new instance."""

    def __init__(self) -> None:
        self._script = ""
        self._rounds = Counter[_Path]()
        self._misses = Counter[tuple[_Path, int]]()

    @property
    def is_settling(self) -> bool:
        """Whether a peer is being probed, and has no result yet."""
        return any(rounds < SETTLING_ROUNDS for rounds in self._rounds.values())

    def run_round(self, own_host: str, peers: Mapping[str, Peer]) -> dict[str, int]:
        """Exchange probes, and return the value of `NodeObservations.vxlan_lost_mtus`. Blocking.

        :raises BlixardError: if nftables is unusable.
        """
        paths = [
            _Path(node, address, peer.mtus | {SMALL_PROBE_MTU})
            for node, peer in peers.items()
            for address in resolve((peer.host,))
        ]
        arrivals = self._collect_arrivals({path.address for path in paths}) if paths else set()
        _send(next(iter(resolve((own_host,))), None), paths)
        self._rounds = Counter({path: self._rounds[path] + 1 for path in paths})
        if arrivals is not None:
            probes = ((path, mtu) for path in paths for mtu in path.mtus)
            missed = [(path, mtu) for path, mtu in probes if (path.address, mtu) not in arrivals]
            self._misses = Counter({probe: self._misses[probe] + 1 for probe in missed})
        return {
            path.node: min(
                (mtu for mtu in path.mtus if self._misses[path, mtu] >= MISSED_ROUNDS_MAX),
                default=0,
            )
            for path in paths
            if self._rounds[path] >= SETTLING_ROUNDS
        }

    def _collect_arrivals(self, senders: Collection[Address]) -> set[tuple[Address, int]] | None:
        """Return the sender and MTU of each recent probe, or None if the table was not ready."""
        script = _table_script(senders)
        listing = run("nft", "--json", "list", "table", "inet", TABLE, check=False)
        if not listing or script != self._script:
            run("nft", "--file", "-", stdin=script)
            self._script = script
            return None
        keys = (
            element["elem"]["val"]["concat"]
            for item in json.loads(listing)["nftables"]
            for element in item.get("set", {}).get("elem", ())
        )
        overhead = _UDP_HEADER_BYTES + len(_HEADER)
        return {(ip_address(sender), int(length) - overhead) for sender, length in keys}


def remove_table() -> None:
    """Remove the table, if the table exists. Blocking."""
    run("nft", "delete", "table", "inet", TABLE, check=False)


def _table_script(senders: Collection[Address]) -> str:
    probe = f"udp dport {VXLAN_PORT} @th,96,24 {PROBE_VNI}"
    ports = "udp sport {}-{}".format(*SOURCE_PORTS)
    timeout = f"flags dynamic,timeout; timeout {round(ROUND_SECONDS * 1500)}ms"
    sets = rules = ""
    for version, family in _FAMILIES.items():
        if addresses := ", ".join(sorted(str(ip) for ip in senders if ip.version == version)):
            name, key = f"arrivals{version}", f"{family} saddr . udp length"
            sets += f"set {name} {{ typeof {key}; {timeout}; }}\n"
            rules += (
                f"{family} saddr {{ {addresses} }} {ports} {probe} update @{name} {{ {key} }}\n"
            )
    # The daemon may not bind the privileged source ports of real VXLAN packets, so a rule sets the
    # port. Only a process with CAP_NET_ADMIN can set the mark that selects the rule.
    return f"""
        table inet {TABLE}
        delete table inet {TABLE}
        table inet {TABLE} {{
            {sets}
            chain output {{
                type filter hook output priority -300
                meta mark {_OWN_MARK} {probe} udp sport set {SOURCE_PORTS[1]} meta mark set 0
            }}
            chain input {{
                type filter hook input priority 200
                {rules}
                {probe} drop
            }}
        }}
    """


def _send(own: Address | None, paths: Collection[_Path]) -> None:
    """Send the probes as the tunnel devices would. The receiver notices a probe that fails here."""
    family = socket.AF_INET6 if own is not None and own.version == 6 else socket.AF_INET
    kind = socket.SOCK_DGRAM | socket.SOCK_NONBLOCK
    for path in paths:
        # With a shared socket, the packets that wait for a dead neighbour could fill the buffer.
        with suppress(OSError), socket.socket(family, kind) as sender:
            sender.setsockopt(socket.SOL_SOCKET, socket.SO_MARK, _OWN_MARK)
            sender.setsockopt(socket.IPPROTO_IP, _IP_MTU_DISCOVER, _IP_PMTUDISC_DONT)
            with suppress(OSError):  # behind one-to-one NAT, no interface has the address
                sender.bind((str(own or ""), 0))
            for mtu in sorted(path.mtus):
                sender.sendto(_HEADER + bytes(mtu), (str(path.address), VXLAN_PORT))
