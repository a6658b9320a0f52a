"""Translates security groups into nftables commands for the bridge family. Pure.

A frame passes these chains, once as ``egress`` from a guest and once as ``ingress`` to a guest:

1. The base chain, which selects the ``profile`` chain for the guest's tap device.
2. The ``profile`` chain, which all VMs with the same groups share. It starts with fixed rules that
   stop spoofing, and that pass ARP, DHCP and neighbour discovery.
3. The tenant's ``known`` chain, which accepts the replies of recorded connections.
4. The ``group`` chains. A matching rule leads to the tenant's ``allow`` chain, which records the
   connection. Only replies skip these chains. Every packet from the side that opened a connection
   must match a rule, so removing a rule ends the connections that the rule allowed.

Connections are recorded in dynamic sets, because not every kernel has conntrack for bridges.
"""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import NamedTuple

from blixard.hypervisor.networks.security_policy import FilteredNic, Policy
from blixard.hypervisor.security_groups.taps import TAP_PREFIX
from blixard.model.security_group import SecurityRule

TABLE, GUARD_TABLE = "blixard_groups", "blixard_groups_guard"
CONNECTIONS_MAX = 262_144
"""The size of each connection set. Each tenant has its own sets, so no tenant starves another."""
_MARK = 0x20000000
"""The packet mark that the main table sets on the frames that it has processed.

A second table uses the mark to detect that the main table is missing; see `guard_script`.
"""
_SYN = "tcp flags & (syn | ack) == syn"
_NOT_SYN = "tcp flags & (syn | ack) == ack"
_CLOSING = "tcp flags & (fin | rst) != 0"
_VERSIONS = (("ip", "ipv4_addr"), ("ip6", "ipv6_addr"))
_PROTOCOLS = {"tcp": "tcp", "udp": "udp", "icmp": "{ icmp, ipv6-icmp }"}


class _Direction(NamedTuple):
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
        addresses = f"{ip} {self.local}addr . {ip} {self.remote}addr"
        ports = f"th {self.local}port . th {self.remote}port"
        return f"{self.device} . {addresses} . meta l4proto . {ports}"


_INGRESS = _Direction("ingress", "postrouting", "oif", "d", "s")
_EGRESS = _Direction("egress", "prerouting", "iif", "s", "d")
_DIRECTIONS = (_INGRESS, _EGRESS)

_LATER_FRAGMENTS = ("ip frag-off & 0x1fff != 0 accept", "frag frag-off != 0 accept")
_DISCOVERY = "nd-neighbor-solicit, nd-neighbor-advert, mld-listener-report, mld2-listener-report"
_FIXED_RULES = {
    _EGRESS: (
        "iif . ether saddr != @macs drop",
        "ether type 0x8035 accept",  # RARP, with which QEMU announces a migrated guest
        "ether type != { ip, ip6, arp } drop",
        "ether type arp iif . arp saddr ether != @macs drop",
        "arp saddr ip 0.0.0.0 accept",
        "iif @assigned iif . arp saddr ip != @addresses drop",
        "ether type arp accept",
        "ip saddr 0.0.0.0 udp sport 68 udp dport 67 accept",
        "iif @assigned iif . ip saddr != @addresses drop",
        *_LATER_FRAGMENTS,
        "udp sport { 67, 547 } drop",  # a DHCP server
        "icmp type redirect drop",
        "icmpv6 type { nd-router-advert, nd-redirect } drop",
        "udp sport . udp dport { 68 . 67, 546 . 547 } accept",
        f"ip6 hoplimit {{ 1, 255 }} icmpv6 type {{ {_DISCOVERY}, nd-router-solicit }} accept",
    ),
    _INGRESS: (
        "ether type != { ip, ip6, arp } drop",
        "ether type arp accept",
        *_LATER_FRAGMENTS,
        "udp sport . udp dport { 67 . 68, 547 . 546 } accept",
        f"ip6 hoplimit {{ 1, 255 }} icmpv6 type {{ {_DISCOVERY}, nd-router-advert, "
        "mld-listener-query } accept",
        "icmp type { destination-unreachable, time-exceeded } accept",
        "icmpv6 type { destination-unreachable, time-exceeded, packet-too-big } accept",
    ),
}


class Ports(NamedTuple):
    """A host's tap devices, by interface index. A tap device that is not listed is blocked."""

    filtered: Mapping[int, FilteredNic]
    unfiltered: Collection[int]


class Ruleset:
    """The content of the main table. `version` identifies the content."""

    def __init__(self, policy: Policy, ports: Ports) -> None:
        self._policy = policy
        self._chains: dict[str, list[str]] = {}
        self._hooks: dict[str, str] = {}
        self._connection_sets: dict[str, str] = {}
        self._sets: dict[str, tuple[str, list[str]]] = {}
        self._add_base(ports)
        content = repr((self._chains, self._sets, self._connection_sets))
        self.version = hashlib.sha256(content.encode()).hexdigest()[:16]
        self._chains["ingress"].append(f'counter drop comment "{self.version}"')

    def script(self, existing: Iterable[tuple[str, str]], resuming: Mapping[int, int]) -> str:
        """Return one transaction that loads the table, and keeps the recorded connections.

        :param existing: the kind (chain, set or map) and the name of each object in the table.
        :param resuming: for how many seconds each device may continue TCP connections that have no
            record; 0 for no limit.
        """
        timed = [
            f"{i} timeout {seconds}s" if seconds else str(i) for i, seconds in resuming.items()
        ]
        sets = self._sets | {"resuming": ("type iface_index; flags timeout;", timed)}
        table, wanted = f"bridge {TABLE}", {*self._chains, *sets, *self._connection_sets}
        # Sort maps before chains, because a chain cannot be deleted while a map refers to that
        # chain.
        existing = sorted(existing, reverse=True)
        lines = [f"add table {table}", f"flush table {table}"]
        lines += [f"flush {kind} {table} {name}" for kind, name in existing if name in sets]
        lines += [f"delete {kind} {table} {name}" for kind, name in existing if name not in wanted]
        lines.append(f"table {table} {{")
        lines += [f"set {name} {{ {body} }}" for name, body in self._connection_sets.items()]
        for name, (body, elements) in sets.items():
            lines.append(f"{'map' if 'verdict' in body else 'set'} {name} {{ {body}")
            lines += [_elements(elements), "}"]
        for name, rules in self._chains.items():
            lines += [f"chain {name} {{", self._hooks.get(name, ""), *rules, "}"]
        return "\n".join((*lines, "}\n"))

    def _add_base(self, ports: Ports) -> None:
        nics = sorted(ports.filtered.items())
        assigned = [(index, nic.address) for index, nic in nics if nic.address]
        self._sets |= {
            "unfiltered": ("type iface_index;", list(map(str, sorted(ports.unfiltered)))),
            "macs": ("type iface_index . ether_addr;", [f"{i} . {nic.mac}" for i, nic in nics]),
            "assigned": ("type iface_index;", [str(index) for index, _ in assigned]),
            "addresses": ("type iface_index . ipv4_addr;", [f"{i} . {ip}" for i, ip in assigned]),
        }
        for way in _DIRECTIONS:
            profiles = [f"{index} : goto {self._profile(nic.groups, way)}" for index, nic in nics]
            self._sets[f"{way.name}_profiles"] = ("type iface_index : verdict;", profiles)
            self._hooks[way.name] = _hook(way, -250)
            self._chains[way.name] = [
                *_skip_unfiltered(way),
                f"meta mark set meta mark | {_MARK}",
                f"{way.device} vmap @{way.name}_profiles",
            ]
            self._hooks[f"{way.name}_unmark"] = _hook(way, -230)
            self._chains[f"{way.name}_unmark"] = [
                *_skip_unfiltered(way),
                f"meta mark set meta mark & {0xFFFFFFFF ^ _MARK}",
            ]
            self._chains[f"{way.name}_fixed"] = list(_FIXED_RULES[way])
        self._chains["egress"].append("counter drop")

    def _profile(self, groups: tuple[str, ...], way: _Direction) -> str:
        """Add the chain for the VMs that have exactly these groups, and return its name."""
        name = f"{way.name}_profile_{_digest(groups)}"
        if name in self._chains:
            return name
        records = [self._policy.groups[group] for group in groups]
        tenant = records[0].tenant
        self._add_tenant(tenant, way)
        allow, resume = f"{way.name}_allow_{tenant}", f"{way.name}_resume_{tenant}"
        may_resume = f"{way.device} @resuming {_NOT_SYN}"
        rules = [f"jump {way.name}_fixed", f"jump {way.name}_known_{tenant}"]
        for record in records:
            own, opposite = record.spec.ingress, record.spec.egress
            if way is _EGRESS:
                own, opposite = opposite, own
            group = f"{way.name}_group_{record.spec.name}"
            replies = f"{way.name}_replies_{record.spec.name}"
            if group not in self._chains:
                self._chains[group] = [
                    f"{self._match(rule, tenant, way, 'dport')} goto {allow}" for rule in own
                ]
                self._chains[replies] = [
                    f"{self._match(rule, tenant, way, 'sport')} goto {resume}"
                    for rule in opposite
                    if rule.protocol in {"tcp", "any"}
                ]
            rules += [f"jump {group}", f"{may_resume} jump {replies}"]
        if not any(record.spec.egress for record in records):
            rules.append(f"goto {allow}" if way is _EGRESS else f"{may_resume} goto {resume}")
        self._chains[name] = [*rules, "counter drop"]
        return name

    def _match(self, rule: SecurityRule, tenant: str, way: _Direction, port: str) -> str:
        parts = []
        if rule.label:
            name = f"label_{_digest((tenant, rule.label))}"
            macs = self._policy.labelled.get((tenant, rule.label), ())
            self._sets[name] = ("type ether_addr;", list(macs))
            parts.append(f"ether {way.remote}addr @{name}")
        if rule.address:
            parts.append(
                f"{'ip6' if ':' in rule.address else 'ip'} {way.remote}addr {rule.address}"
            )
        if rule.protocol != "any":
            parts.append(f"meta l4proto {_PROTOCOLS[rule.protocol]}")
        if rule.ports:
            parts.append(f"th {port} {rule.ports}")
        return " ".join(parts)

    def _add_tenant(self, tenant: str, way: _Direction) -> None:
        """Add the chains that record a tenant's connections, and that accept the replies.

        A connection starts in the set ``recent``, from which it soon expires. A TCP connection
        moves to ``established`` on a reply with data (PSH), or on the SYN-ACK for a connection that
        the guest opened. A SYN flood against the guest causes neither. The connection moves back
        when either side closes it.
        """
        known, allow, resume = [f"{_SYN} return"], [], []
        opposite = _INGRESS if way is _EGRESS else _EGRESS
        is_real = "tcp flags & psh != 0" if way is _EGRESS else "tcp flags & (syn | psh) != 0"
        for ip, address in _VERSIONS:
            key, peer = way.connection(ip), f"{way.device} . {ip} {way.remote}addr"
            icmp = "icmp" if ip == "ip" else "icmpv6"

            recent, established, pings = self._record_sets(tenant, way, ip, address)
            keep = f"update {recent} {{ {key} }}"
            allow += [
                f"{_CLOSING} {key} {established} delete {established} {{ {key} }}",
                f"meta l4proto tcp {key} {established} accept",
                f"meta l4proto {{ tcp, udp }} {keep} accept",
                f"{icmp} type echo-request update {pings} {{ {peer} }}",
            ]

            recent, established, pings = self._record_sets(tenant, opposite, ip, address)
            keep, promote = f"update {recent} {{ {key} }}", f"update {established} {{ {key} }}"
            known += [
                f"{_CLOSING} {key} {established} delete {established} {{ {key} }} {keep} accept",
                f"meta l4proto tcp {key} {established} {promote} accept",
                f"tcp flags & (fin | rst) == 0 {is_real} {key} {recent} {promote} accept",
                f"meta l4proto {{ tcp, udp }} {key} {recent} {keep} accept",
                f"{icmp} type echo-reply {peer} {pings} accept",
            ]
            resume.append(keep)
        self._chains[f"{way.name}_known_{tenant}"] = known
        # The final "accept" passes an allowed packet even if the connection set is full.
        self._chains[f"{way.name}_allow_{tenant}"] = [*allow, "accept"]
        self._chains[f"{way.name}_resume_{tenant}"] = [*resume, "accept"]

    def _record_sets(self, tenant: str, opened: _Direction, ip: str, address: str) -> Iterator[str]:
        """Add the sets for the connections that were opened in one direction, and yield each."""
        connection = f"{address} . {address} . inet_proto . inet_service . inet_service"
        for kind, fields, timeout in (
            ("recent", connection, "3m"),
            ("established", connection, "1d"),
            ("pings", address, "30s"),
        ):
            name = f"{opened.name}_{kind}_{ip}_{tenant}"
            self._connection_sets[name] = (
                f"type iface_index . {fields}; flags dynamic, timeout; timeout {timeout}; "
                f"size {CONNECTIONS_MAX};"
            )
            yield f"@{name}"


def guard_script(unfiltered: Collection[int]) -> str:
    """Return the table that blocks the filtered guests while the main table is missing.

    The table has the nftables flag ``owner``, and so survives ``nft flush ruleset``. The kernel
    removes the table when the process that created it exits.
    """
    table = f"bridge {GUARD_TABLE}"
    lines = [f"table {table} {{ flags owner; }}", f"delete table {table}"]
    lines += [f"table {table} {{", "flags owner", "set unfiltered { type iface_index;"]
    lines += [_elements(list(map(str, unfiltered))), "}"]
    for way in _DIRECTIONS:
        lines += [f"chain {way.name} {{", _hook(way, -240), *_skip_unfiltered(way)]
        lines += [f"meta mark & {_MARK} == 0 counter drop", "}"]
    return "\n".join((*lines, "}\n"))


def _hook(way: _Direction, priority: int) -> str:
    return f"type filter hook {way.hook} priority {priority};"


def _skip_unfiltered(way: _Direction) -> Iterator[str]:
    yield f'{way.device}name != "{TAP_PREFIX}*" accept'
    yield f"{way.device} @unfiltered accept"


def _elements(elements: Collection[str]) -> str:
    return f"elements = {{ {', '.join(elements)} }}" if elements else ""


def _digest(words: tuple[str, ...]) -> str:
    return hashlib.sha256(" ".join(words).encode()).hexdigest()[:32]
