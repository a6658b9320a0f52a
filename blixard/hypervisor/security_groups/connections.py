"""Builds the nftables sets and chains that record one tenant's connections. Pure.

Connections are recorded in dynamic sets, because not every kernel has conntrack for bridges. Each
direction in which a connection can be opened has these sets:

- ``recent``: UDP flows, and TCP connections that are opening or have ended.
- ``established``: TCP connections in which the guest has acknowledged a packet after the SYN. A SYN
  flood against the guest therefore cannot fill this set.
- ``half_closed``: the side of a TCP connection that has sent its FIN.
- ``closed``: TCP connections with a FIN from both sides, whose last ACK must not establish the
  connection again.
- ``pings``: the targets of echo requests.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

CONNECTIONS_MAX = 262_144
"""The size of each connection set. Each tenant has its own sets, so no tenant starves another."""
IDLE_TIMEOUT = "1d"
NOT_SYN = "tcp flags & (syn | ack) == ack"
_SYN = "tcp flags & (syn | ack) == syn"
_FIN, _RST = "tcp flags & (fin | ack) == fin | ack", "tcp flags & rst != 0"
_ADDRESS_TYPES = {"ip": "ipv4_addr", "ip6": "ipv6_addr"}
_ICMP = {"ip": "icmp", "ip6": "icmpv6"}


class Direction(NamedTuple):
    """The nftables expressions for one direction of traffic.

    The expressions select the guest's tap device, the guest (local) and the other side (remote).
    """

    name: str
    hook: str
    device: str
    local: str
    remote: str

    def connection(self, ip: str) -> str:
        """Return the key of a connection, which is the same in both directions."""
        return self.key(ip, self.local, self.remote)

    def key(self, ip: str, first: str, second: str) -> str:
        """Return a key with the packet's source (``s``) and destination (``d``) in this order."""
        addresses = f"{ip} {first}addr . {ip} {second}addr"
        return f"{self.device} . {addresses} . meta l4proto . th {first}port . th {second}port"


INGRESS = Direction("ingress", "postrouting", "oif", "d", "s")
EGRESS = Direction("egress", "prerouting", "iif", "s", "d")


class _Sets(NamedTuple):
    recent: str
    established: str
    half_closed: str
    closed: str
    pings: str


_TIMEOUTS = _Sets("3m", IDLE_TIMEOUT, IDLE_TIMEOUT, "30s", "30s")


def tenant_sets(tenant: str, opened: Direction) -> Iterator[tuple[str, str]]:
    """Yield the name and declaration of each set for the connections opened in one direction."""
    for ip, address in _ADDRESS_TYPES.items():
        connection = f"{address} . {address} . inet_proto . inet_service . inet_service"
        sets = _sets(tenant, opened, ip)
        for name, timeout in zip(sets, _TIMEOUTS, strict=True):
            fields = address if name == sets.pings else connection
            limits = f"flags dynamic, timeout; timeout {timeout}; size {CONNECTIONS_MAX};"
            yield name.removeprefix("@"), f"type iface_index . {fields}; {limits}"


def tenant_chains(tenant: str, way: Direction) -> dict[str, list[str]]:
    """Return a tenant's chains for one direction of traffic, by name.

    - ``allow`` records and accepts a packet that a rule allows.
    - ``known`` passes the replies of recorded connections to ``reply``, and returns otherwise.
    - ``reply`` records and accepts a reply.
    - ``resume`` handles a possible reply of a TCP connection that has no record.
    """
    opposite, to_reply = INGRESS if way is EGRESS else EGRESS, f"goto {way.name}_reply_{tenant}"
    allow, known, reply, resume = [], [f"{_SYN} return"], [], []
    for ip, icmp in _ICMP.items():
        key, peer = way.connection(ip), f"{way.device} . {ip} {way.remote}addr"
        own, answered = _sets(tenant, way, ip), _sets(tenant, opposite, ip)
        allow += [_refresh(key, own), *_record(way, ip, own)]
        allow += [f"{icmp} type echo-request update {own.pings} {{ {peer} }}"]
        known += [
            _refresh(key, answered),
            f"meta l4proto tcp {key} {answered.established} {to_reply}",
            f"meta l4proto {{ tcp, udp }} {key} {answered.recent} {to_reply}",
            f"{icmp} type echo-reply {peer} {answered.pings} accept",
        ]
        reply += [*_record(way, ip, answered)]
        # A packet from the side that has opened a connection is no reply, and needs a rule.
        resume += [f"{key} {name} return" for name in (own.established, own.recent)]
    chains = {
        # The final "accept" passes a packet even if the sets are full.
        "allow": [*allow, "accept"],
        "known": known,
        "reply": [*reply, "accept"],
        # Only the guest's packets restore a record, so that no other machine can fill the sets.
        "resume": [*resume, to_reply if way is EGRESS else "accept"],
    }
    return {f"{way.name}_{kind}_{tenant}": rules for kind, rules in chains.items()}


def _sets(tenant: str, opened: Direction, ip: str) -> _Sets:
    return _Sets(*(f"@{opened.name}_{kind}_{ip}_{tenant}" for kind in _Sets._fields))


def _refresh(key: str, sets: _Sets) -> str:
    """Return the rule that accepts most packets: the data of an established connection."""
    is_data = "tcp flags & (syn | fin | rst) == 0"
    return f"{is_data} {key} {sets.established} update {sets.established} {{ {key} }} accept"


def _record(way: Direction, ip: str, sets: _Sets) -> Iterator[str]:
    """Yield the rules that move a packet's connection between the sets."""
    key, sender, receiver = way.connection(ip), way.key(ip, "s", "d"), way.key(ip, "d", "s")
    keep, close = (f"update {name} {{ {key} }}" for name in (sets.recent, sets.closed))
    end = f"delete {sets.established} {{ {key} }}"
    forget_fins = " ".join(f"delete {sets.half_closed} {{ {side} }}" for side in (sender, receiver))
    yield f"{_SYN} delete {sets.closed} {{ {key} }} {forget_fins}"
    yield f"{_RST} {key} {sets.established} {end} {keep}"
    yield f"{_RST} {forget_fins} accept"
    yield f"{_FIN} {receiver} {sets.half_closed} {end} {forget_fins} {close}"
    yield f"meta l4proto {{ tcp, udp }} {keep}"
    yield f"meta l4proto tcp {key} {sets.closed} {close} accept"
    yield f"{_FIN} update {sets.half_closed} {{ {sender} }}"
    if way is EGRESS:
        yield f"{NOT_SYN} update {sets.established} {{ {key} }}"
