"""Translates security groups into nftables commands for the bridge family. Pure.

A frame passes these chains, once as ``egress`` from a guest and once as ``ingress`` to a guest:

1. The base chain, which selects the ``profile`` chain for the guest's tap device.
2. The ``profile`` chain, which all VMs with the same groups share. It starts with fixed rules that
   stop spoofing, and that pass ARP, DHCP, IGMP and neighbour discovery.
3. The tenant's ``known`` chain, which accepts the replies of recorded connections.
4. The ``group`` chains. A matching rule leads to the tenant's ``allow`` chain, which records the
   connection. Only replies skip these chains. Every packet from the side that opened a connection
   must match a rule, so removing a rule ends the connections that the rule allowed.
5. After a migration, the ``replies`` chains, which pass what could be a reply under the rules.

A guest without groups passes at most the fixed rules for ``egress``. `isolation` supplies the rules
for taken addresses, which precede the profile, and those that separate the tenants on nat.
"""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from ipaddress import IPv4Network, collapse_addresses
from typing import NamedTuple

from blixard.hypervisor.networks.security_policy import FilteredNic, Policy
from blixard.hypervisor.security_groups import isolation
from blixard.hypervisor.security_groups.connections import (
    EGRESS,
    IDLE_TIMEOUT,
    INGRESS,
    NOT_SYN,
    Direction,
    tenant_chains,
    tenant_sets,
)
from blixard.hypervisor.security_groups.taps import TAP_PREFIX, Gateway
from blixard.model.security_group import PROTOCOL_NUMBERS, SecurityRule

TABLE, GUARD_TABLE = "blixard_groups", "blixard_groups_guard"
_MARK = 0x20000000
"""The packet mark that the main table sets on the frames that it has processed.

A second table uses the mark to detect that the main table is missing; see `guard_script`.
"""
_PROTOCOLS = {**PROTOCOL_NUMBERS, "icmp": "{ icmp, ipv6-icmp }"}
_CLIENT_PORTS = "32768-65535"
"""Covers the ports from which Linux and Windows open connections by default."""
_DIRECTIONS = (INGRESS, EGRESS)

_LATER_FRAGMENTS = ("ip frag-off & 0x1fff != 0 accept", "frag frag-off != 0 accept")
_DISCOVERY = "nd-neighbor-solicit, nd-neighbor-advert, mld-listener-report, mld2-listener-report"
_IGMP = "ip daddr 224.0.0.0/4 ip ttl 1 ip protocol igmp"
_FIXED_RULES = {
    EGRESS: (
        "iif . ether saddr != @macs drop",
        "ether type 0x8035 accept",  # RARP, with which QEMU announces a migrated guest
        "ether type != { ip, ip6, arp } drop",
        "ether type arp iif . arp saddr ether != @macs drop",
        "arp saddr ip 0.0.0.0 accept",
        "iif @assigned iif . arp saddr ip != @addresses jump other_source",
        "ether type arp accept",
        "ip saddr 0.0.0.0 udp sport 68 udp dport 67 accept",
        "iif @assigned iif . ip saddr != @addresses jump other_source",
        *_LATER_FRAGMENTS,
        "udp sport { 67, 547 } drop",  # a DHCP server
        "icmp type redirect drop",
        "icmpv6 type { nd-router-advert, nd-redirect } drop",
        "udp sport . udp dport { 68 . 67, 546 . 547 } accept",
        f"ip6 hoplimit {{ 1, 255 }} icmpv6 type {{ {_DISCOVERY}, nd-router-solicit, "
        "mld-listener-done } accept",
        f"{_IGMP} igmp type != membership-query accept",
    ),
    INGRESS: (
        "ether type != { ip, ip6, arp } drop",
        "ether type arp accept",
        *_LATER_FRAGMENTS,
        "udp sport . udp dport { 67 . 68, 547 . 546 } accept",
        f"ip6 hoplimit {{ 1, 255 }} icmpv6 type {{ {_DISCOVERY}, nd-router-advert, "
        "mld-listener-query } accept",
        f"{_IGMP} accept",
        "icmp type { destination-unreachable, time-exceeded } accept",
        "icmpv6 type { destination-unreachable, time-exceeded, packet-too-big } accept",
    ),
}


class Ports(NamedTuple):
    """A host's tap devices, by interface index. A tap device that is not listed is blocked.

    :param nat_tenants: the tenant of each device on nat, as far as it is known.
    :param gateways: the host's gateways on the bridge of each device.
    """

    filtered: Mapping[int, FilteredNic]
    unfiltered: Collection[int]
    nat_tenants: Mapping[int, str]
    gateways: Mapping[int, Sequence[Gateway]]


class Ruleset:
    """The content of the main table. `version` identifies the content."""

    def __init__(self, policy: Policy, ports: Ports) -> None:
        self._policy = policy
        self._chains: dict[str, list[str]] = {}
        self._hooks: dict[str, str] = {}
        self._connection_sets = {"resuming_idle": f"type iface_index; timeout {IDLE_TIMEOUT};"}
        self._sets: dict[str, tuple[str, list[str]]] = {}
        self._add_base(ports)
        self._add_isolation(ports)
        content = repr((self._chains, self._sets, self._connection_sets))
        self.version = hashlib.sha256(content.encode()).hexdigest()[:16]
        self._chains["ingress"].append(f'counter drop comment "{self.version}"')

    def script(self, existing: Iterable[tuple[str, str]], resuming: Mapping[int, int]) -> str:
        """Return one transaction that loads the table, and keeps the recorded connections.

        :param existing: the kind (chain, set or map) and the name of each object in the table.
        :param resuming: for how many seconds each device may continue TCP connections that have no
            record; 0 for no limit. These devices also join the set ``resuming_idle``, which
            outlasts this process.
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
        lines.append("}")
        lines += [f"add element {table} resuming_idle {{ {index} }}" for index in resuming]
        return "\n".join((*lines, ""))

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
            profiles = [f"{index} : goto {self._profile(nic, way)}" for index, nic in nics]
            self._sets[f"{way.name}_profiles"] = ("type iface_index : verdict;", profiles)
            self._hooks[way.name] = _hook(way, -250)
            self._chains[way.name] = [
                *_skip_unfiltered(way),
                f"meta mark set meta mark | {_MARK}",
                *(["iif vmap @address_filters"] if way is EGRESS else []),
                f"{way.device} vmap @{way.name}_profiles",
            ]
            self._hooks[f"{way.name}_unmark"] = _hook(way, -230)
            self._chains[f"{way.name}_unmark"] = [
                *_skip_unfiltered(way),
                f"meta mark set meta mark & {0xFFFFFFFF ^ _MARK}",
            ]
            self._chains[f"{way.name}_fixed"] = list(_FIXED_RULES[way])
        self._chains["egress"].append("counter drop")
        sources = [f"{index} : goto {self._sources(nic.groups)}" for index, nic in nics]
        self._sets["allowed_sources"] = ("type iface_index : verdict;", sources)
        self._chains["other_source"] = ["iif vmap @allowed_sources", "drop"]

    def _add_isolation(self, ports: Ports) -> None:
        filters = []
        for index, nic in sorted(ports.filtered.items()):
            if nic.has_address_filter and not nic.address:
                name, chain = f"taken_{_digest((nic.network,))}", f"address_filter_{index}"
                self._sets |= isolation.taken_sets(name, self._policy.taken.get(nic.network, ()))
                usable = (*nic.held, *self._allowed_addresses(nic.groups))
                gateways = ports.gateways.get(index, ())
                self._chains[chain] = list(isolation.address_rules(name, usable, gateways))
                filters.append(f"{index} : jump {chain}")
        self._sets["address_filters"] = ("type iface_index : verdict;", filters)
        separated = [
            index
            for index, nic in ports.filtered.items()
            if nic.separated_tenant and index in ports.nat_tenants
        ]
        by_hook = isolation.separation_rules(ports.nat_tenants, separated, self._policy.nat_subnet)
        for hook, rules in by_hook.items():
            self._hooks[f"separation_{hook}"] = f"type filter hook {hook} priority -250;"
            self._chains[f"separation_{hook}"] = rules

    def _allowed_addresses(self, groups: tuple[str, ...]) -> Iterator[str]:
        for group in groups:
            yield from self._policy.groups[group].spec.allowed_addresses or ()

    def _sources(self, groups: tuple[str, ...]) -> str:
        """Add the chain that drops all but the groups' allowed addresses, and return its name."""
        subnets = map(IPv4Network, self._allowed_addresses(groups))
        allowed = ", ".join(map(str, collapse_addresses(subnets)))
        fields = ("ip saddr", "arp saddr ip") if allowed else ()
        name = f"sources_{_digest((allowed,))}"
        self._chains[name] = [*(f"{field} {{ {allowed} }} return" for field in fields), "drop"]
        return name

    def _profile(self, nic: FilteredNic, way: Direction) -> str:
        """Add the chain for the VMs that have exactly this NIC's groups, and return its name."""
        if not (groups := nic.groups):
            has_fixed_rules = nic.has_address_filter and way is EGRESS
            name = "profile_addresses" if has_fixed_rules else "profile_open"
            self._chains[name] = ["jump egress_fixed", "accept"] if has_fixed_rules else ["accept"]
            return name
        name = f"{way.name}_profile_{_digest(groups)}"
        if name in self._chains:
            return name
        records = [self._policy.groups[group] for group in groups]
        tenant = records[0].tenant
        self._connection_sets.update(tenant_sets(tenant, way))
        self._chains |= tenant_chains(tenant, way)
        allow, resume = f"{way.name}_allow_{tenant}", f"{way.name}_resume_{tenant}"
        resumptions = []
        rules = [f"jump {way.name}_fixed", f"jump {way.name}_known_{tenant}"]
        for record in records:
            own, opposite = record.spec.ingress, record.spec.egress
            if way is EGRESS:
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
            rules.append(f"jump {group}")
            resumptions.append(f"jump {replies}")
        is_open = not any(record.spec.egress for record in records)
        if is_open and way is INGRESS:
            resumptions = [f"jump {resume}"]
        rules += [f"{match} {verdict}" for match in _may_resume(way) for verdict in resumptions]
        if is_open and way is EGRESS:
            rules.append(f"goto {allow}")
        self._chains[name] = [*rules, "counter drop"]
        return name

    def _match(self, rule: SecurityRule, tenant: str, way: Direction, port: str) -> str:
        parts = []
        if rule.selector:
            name = f"peers_{_digest((tenant, rule.selector))}"
            macs = self._policy.selected.get((tenant, rule.selector), ())
            self._sets[name] = ("type ether_addr;", list(macs))
            parts.append(f"ether {way.remote}addr @{name}")
        if rule.address:
            parts.append(
                f"{'ip6' if ':' in rule.address else 'ip'} {way.remote}addr {rule.address}"
            )
        if rule.protocol != "any":
            parts.append(f"meta l4proto {_PROTOCOLS.get(rule.protocol, rule.protocol)}")
        if rule.ports:
            parts.append(f"th {port} {rule.ports}")
        return " ".join(parts)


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


def _may_resume(way: Direction) -> Iterator[str]:
    """Yield the matches for packets that may continue a TCP connection that has no record."""
    yield f"{way.device} @resuming {NOT_SYN}"
    # An idle connection can resume for as long as its record would have lasted. That is too long to
    # expose the ports of the guest's servers.
    ports = f"tcp dport {_CLIENT_PORTS}" if way is INGRESS else ""
    yield f"{way.device} @resuming_idle {NOT_SYN} {ports}"


def _hook(way: Direction, priority: int) -> str:
    return f"type filter hook {way.hook} priority {priority};"


def _skip_unfiltered(way: Direction) -> Iterator[str]:
    yield f'{way.device}name != "{TAP_PREFIX}*" accept'
    yield f"{way.device} @unfiltered accept"


def _elements(elements: Collection[str]) -> str:
    return f"elements = {{ {', '.join(elements)} }}" if elements else ""


def _digest(words: tuple[str, ...]) -> str:
    return hashlib.sha256(" ".join(words).encode()).hexdigest()[:32]
