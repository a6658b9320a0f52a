"""Finds the host's firewall chains that cut off bridged guests.

With the kernel module ``br_netfilter``, which Docker loads, an IP packet that a bridge forwards
also passes the forward chains, with the bridge as its input and its output interface. A chain is
reported only if it certainly drops every new IPv4 connection. A chain that may accept some
connections filters on purpose.

The input is the format of libnftables-json(5), which includes the rules of ``iptables-nft``.
"""

from __future__ import annotations

import json
import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from enum import Enum, auto
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Any, NamedTuple

from blixard.hypervisor.networks.tools import run
from blixard.model.errors import BlixardError

_FILTERS_BRIDGES = Path("/proc/sys/net/bridge/bridge-nf-call-iptables")
_INTERFACE_KEYS = ("iif", "oif", "iifname", "oifname")
_WITHOUT_EFFECT = frozenset({"counter", "log", "mangle", "set", "comment", "LOG", "NFLOG"})
_ONLY_REPLIES = re.compile(r"ct state (?:(?:established|related|invalid),?)+ .*# handle (\d+)")

_Statement = dict[str, Any]


class _Outcome(Enum):
    MAY_ACCEPT = auto()
    DROPS = auto()
    RETURNS = auto()


class Chain(NamedTuple):
    """The name of a chain in nftables."""

    family: str
    table: str
    name: str


@dataclass(frozen=True)
class _Table:
    """The statements of each rule by chain, without the rules that match only replies."""

    rules: Mapping[str, Sequence[Sequence[_Statement]]]

    def outcome(self, chain: str, bridge: str) -> _Outcome:
        """Return what a chain does with the first packet of a connection across `bridge`."""
        may_return = False
        for rule in self.rules.get(chain, ()):
            for kind, target, is_certain in _verdicts(rule, bridge):
                outcome = {"drop": _Outcome.DROPS, "return": _Outcome.RETURNS}.get(kind)
                if kind in {"jump", "goto"}:
                    outcome = self.outcome(target, bridge)
                if outcome in {None, _Outcome.MAY_ACCEPT}:
                    return _Outcome.MAY_ACCEPT
                if outcome is _Outcome.DROPS and is_certain:
                    return _Outcome.RETURNS if may_return else _Outcome.DROPS
                if outcome is _Outcome.RETURNS and kind != "jump":
                    if is_certain:
                        return _Outcome.RETURNS
                    may_return = True
        return _Outcome.RETURNS


def problems(bridges: Collection[str]) -> dict[str, str] | None:
    """Return ``CAUSE: REMEDY`` for each bridge that is cut off. This call blocks.

    The result is None if the ruleset cannot be read, which proves nothing.
    """
    try:
        chains = dropping_chains(bridges)
    except (BlixardError, OSError, ValueError, LookupError):
        return None
    return {bridge: describe(bridge, chain) for bridge, chain in chains.items()}


def dropping_chains(bridges: Collection[str]) -> dict[str, Chain]:
    """Return a chain that drops the traffic of each bridge that has one. This call blocks.

    :raises BlixardError: if the ruleset cannot be read.
    """
    if not (bridges and _FILTERS_BRIDGES.exists() and _FILTERS_BRIDGES.read_text().strip() == "1"):
        return {}
    found: dict[str, Chain] = {}
    for item in _list("chain", "chains"):
        if item.get("hook") == "forward" and item["family"] in {"ip", "inet"}:
            chain = Chain(item["family"], item["table"], item["name"])
            table = _read_table(chain)
            dropping = {_Outcome.DROPS, *([_Outcome.RETURNS] if item["policy"] == "drop" else [])}
            for bridge in bridges:
                if table.outcome(chain.name, bridge) in dropping:
                    found.setdefault(bridge, chain)
    return found


def describe(bridge: str, chain: Chain) -> str:
    """Return ``CAUSE: REMEDY`` for a result of `dropping_chains`."""
    if chain == ("ip", "filter", "FORWARD"):
        repair = f"run 'iptables -I FORWARD -i {bridge} -o {bridge} -j ACCEPT'"
    elif chain.table == "firewalld":  # Only firewalld may change its table.
        repair = f"add {bridge} to a zone of firewalld that allows forwarding"
    else:
        repair = f"run 'nft insert rule {' '.join(chain)} iifname {bridge} oifname {bridge} accept'"
    return (
        f"the firewall chain {' '.join(chain)} drops the guests' traffic on the bridge {bridge}: "
        f"{repair}, and make that permanent as docs/operations/firewall.md describes"
    )


def _list(kind: str, *what: str) -> list[dict[str, Any]]:
    objects = json.loads(run("nft", "--json", "--terse", "list", *what))["nftables"]
    return [item[kind] for item in objects if kind in item]


def _read_table(chain: Chain) -> _Table:
    what = ("table", chain.family, chain.table)
    listed, replies = _list("rule", *what), set()
    # JSON has only the name of an extension of iptables. The text has its arguments.
    if any(_kind(statement) == "conntrack" for rule in listed for statement in rule["expr"]):
        replies = set(_ONLY_REPLIES.findall(run("nft", "--handle", "--terse", "list", *what)))
    rules: dict[str, list[list[_Statement]]] = {}
    for rule in listed:
        if str(rule["handle"]) not in replies:
            rules.setdefault(rule["chain"], []).append(rule["expr"])
    return _Table(rules)


def _kind(statement: _Statement | str) -> str:
    """Return a statement's type, or the name of an extension of iptables."""
    if isinstance(statement, str):  # nft prints a statement that JSON cannot express as text
        return statement
    kind = next(iter(statement))
    return str((statement[kind] or {}).get("name", kind)) if kind == "xt" else kind


def _verdicts(rule: Sequence[_Statement], bridge: str) -> Iterator[tuple[str, str, bool]]:
    """Yield each verdict that a rule may give, its target, and whether the verdict is certain."""
    is_certain = True
    for position, statement in enumerate(rule):
        kind = _kind(statement)
        if kind == "match":
            match = statement[kind]
            result = _matches(match["left"], match["right"], bridge)
            if result is None or match["op"] not in {"==", "!=", "in"}:
                is_certain = False
            elif result == (match["op"] == "!="):
                return
        elif kind == "vmap" and isinstance(entries := statement[kind]["data"], dict):
            for value, verdict in entries["set"]:
                result = _matches(statement[kind]["key"], value, bridge)
                if result is not False:
                    for name, target, _ in _verdicts([verdict], bridge):
                        yield name, target, is_certain and bool(result)
        elif kind in {"jump", "goto"}:
            yield kind, statement[kind]["target"], is_certain
        elif kind in {"drop", "reject", "REJECT"}:
            yield "drop", "", is_certain
        elif kind == "return":
            yield kind, "", is_certain
        elif kind not in _WITHOUT_EFFECT:
            is_certain = False
            if position == len(rule) - 1:  # accept, or a verdict that another program gives
                yield "accept", "", False


def _matches(key: object, values: object, bridge: str) -> bool | None:
    """Return whether the packet has one of the values; None if that depends on the connection."""
    if isinstance(values, dict):
        values = values.get("set", values)
    listed = values if isinstance(values, list) else [values]
    names = [value for value in listed if isinstance(value, str) and not value.startswith("@")]
    is_known = len(names) == len(listed)
    match key:
        case {"meta": {"key": name}} if name in _INTERFACE_KEYS and is_known:
            return any(fnmatchcase(bridge, pattern) for pattern in names)
        case {"ct": {"key": "state"}} if is_known:
            return None if "untracked" in names else "new" in names
        case {"meta": {"key": "nfproto"}} if is_known:
            return "ipv4" in names
        case {"ct": {"key": "status"}} if names == ["dnat"]:
            return False
        case {"meta": {"key": "l4proto"}} | {"payload": {"field": "protocol"}} if is_known:
            return False if set(names) <= {"icmp", "ipv6-icmp"} else None
        case {"payload": {"protocol": "icmp" | "icmpv6" | "ip6"}}:
            return False
    return None
