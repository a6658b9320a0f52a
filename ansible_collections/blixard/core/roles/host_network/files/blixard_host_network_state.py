# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

"""Reads and compares a host's addresses, routes and DNS settings, for the program blixard-host-network.

A state has the keys "addresses" and "routes", with the entries of `ip -json`, and "resolver".
"""

from __future__ import annotations

import json
import re
import subprocess
from collections.abc import Collection, Iterator
from contextlib import suppress
from fnmatch import fnmatchcase
from ipaddress import ip_interface, ip_network
from pathlib import Path
from typing import Any

# With systemd-resolved, the first file names only the local stub.
RESOLVER_FILES = ("/etc/resolv.conf", "/run/systemd/resolve/resolv.conf")
AUTOMATIC_PROTOCOLS = ("kernel", "ra", "dhcp", "redirect")
PREFERENCE = "preference for the "
SUBJECTS = {"addresses": "IPv? address *", "routes": "*IPv? route *", "dns": "DNS *"}
# The directions in which a difference counts.
EITHER, LOSS, NEITHER = ("lost", "gained"), ("lost",), ()

Json = dict[str, Any]


def ip(*arguments: str) -> list[Json]:
    return list(json.loads(subprocess.run(["ip", "-json", *arguments], stdout=subprocess.PIPE, check=False).stdout or "[]"))


def read_state() -> Json:
    addresses = [
        {**entry, "dev": link["ifname"], "cidr": f"{entry['local']}/{entry['prefixlen']}"}
        for link in ip("address")
        for entry in link["addr_info"]
    ]
    for address in addresses:
        if address.get("mngtmpaddr") and address.get("noprefixroute"):  # autoconfigured, even if it never expires
            address["dynamic"] = True
    routes = []
    # A kernel without IPv6 answers a query for IPv6 routes with those of IPv4.
    for version in (4, 6) if Path("/proc/sys/net/ipv6").exists() else (4,):
        for route in ip(f"-{version}", "route", "show", "table", "all"):
            if route.get("type", "unicast") == "unicast":
                destination = str(ip_network(route["dst"].replace("default", "::/0" if version == 6 else "0.0.0.0/0")))
                defaults = {"version": version, "dev": "", "gateway": "", "protocol": "boot", "table": "main", "metric": 0}
                routes += [{**defaults, **route, **hop, "dst": destination} for hop in route.get("nexthops", [{}])]
    resolver = ""
    for path in RESOLVER_FILES:
        with suppress(OSError):
            resolver += Path(path).read_text("latin-1") + "\n"
    return {"addresses": addresses, "routes": routes, "resolver": resolver}


def differences(before: Json, after: Json, change: Json) -> list[str]:
    """Describe each difference that the inventory did not ask for."""
    old, new = (describe(state, change["successors"]) for state in (before, after))
    compared = [SUBJECTS[subject] for subject in change["compare"]]
    return [
        f"{verb} the {text}"
        for verb, present, absent, requested in (("lost", old, new, change["may_lose"]), ("gained", new, old, change["may_gain"]))
        for text in sorted(present.keys() - absent.keys())
        if verb in present[text] and matches(text, compared) and not matches(text, requested)
        if not text.startswith(PREFERENCE) or text.removeprefix(PREFERENCE) in new
    ]


def missing_routes(state: Json, change: Json) -> list[str]:
    """Describe the routes of the option networkd that the kernel does not have."""
    present = {(route["dst"], route["gateway"]) for route in state["routes"]}
    return [f"{to} via {via}" for to, via in change["passed_routes"] if (to, via) not in present]


def ignored_settings(log: str, change: Json) -> list[str]:
    """Return networkd's messages about the lines of the option networkd that it has ignored."""
    after_line = change["passed_after_line"]
    return [
        match[0]
        for match in re.finditer(r"(/[^\s:]+):(?:.* from line )?(\d+).*", log)
        if match[1] in after_line and int(match[2]) > after_line[match[1]] and "ignoring" in match[0].lower()
    ]


def matches(text: str, patterns: list[str]) -> bool:
    return any(fnmatchcase(text, pattern) for pattern in patterns)


def describe(state: Json, devices: Collection[str]) -> dict[str, set[str]]:
    """Describe a state without naming devices, because addresses and routes move from a NIC to its bridge."""
    descriptions: dict[str, set[str]] = {}
    addresses = [address for address in state["addresses"] if address["dev"] in devices]
    for text, directions in (*describe_addresses(addresses), *describe_routes(state["routes"], devices)):
        descriptions.setdefault(text, set()).update(directions)
    for keyword, values in re.findall(r"^(nameserver|search|domain)[ \t]+([^#;%\n]*)", state["resolver"], re.MULTILINE):
        for value in filter(None, (word.rstrip(".").lower() for word in values.split())):
            descriptions[f"DNS {'server' if keyword == 'nameserver' else 'domain'} {value}"] = set(EITHER)
    return descriptions


def describe_addresses(addresses: list[Json]) -> Iterator[tuple[str, tuple[str, ...]]]:
    in_use = {address["dev"] for address in addresses if address["scope"] == "global"}
    for address in addresses:
        version = ip_interface(address["cidr"]).version
        if address.get("dadfailed"):
            continue
        if address["scope"] != "global":
            if version == 6 and address["dev"] in in_use:
                yield "IPv6 address on the link", ("gained",)
        elif version == 6 and address.get("dynamic"):
            # The rest of an autoconfigured address can be random, or depend on the device's name.
            prefix = ip_interface(f"{address['local']}/64").network
            yield f"IPv6 address from {prefix}", NEITHER if address.get("deprecated") else EITHER
        else:
            yield f"IPv{version} address {address['cidr']}", EITHER


def describe_routes(routes: list[Json], devices: Collection[str]) -> Iterator[tuple[str, tuple[str, ...]]]:
    destinations = {route["dst"] for route in routes if route["dev"] in devices}
    best: dict[tuple[str, str], Json] = {}
    for route in sorted(routes, key=lambda route: route["metric"]):
        text = f"IPv{route['version']} route to {route['dst']} via {route['gateway'] or 'the link'} in table {route['table']}"
        yield text, route_directions(route) if route["dev"] in devices else NEITHER
        first = best.setdefault((route["dst"], route["table"]), route)
        # Among routes with the same metric, IPv4 uses the first, and IPv6 uses any.
        if first is route or (route["version"] == 6 and route["metric"] == first["metric"]):
            yield PREFERENCE + text, LOSS if route["dst"] in destinations and route_directions(route) == EITHER else NEITHER


def route_directions(route: Json) -> tuple[str, ...]:
    if route["protocol"] in AUTOMATIC_PROTOCOLS:
        # Direct routes follow from the addresses, and only some DHCP clients add routes to the DNS servers.
        return EITHER if route["gateway"] and ip_network(route["dst"]).num_addresses > 1 else NEITHER
    # A routing daemon learns new routes at any time.
    return EITHER if route["protocol"] in ("boot", "static") else LOSS


def static_part(state: Json, devices: Collection[str]) -> Json:
    """Return the addresses and routes that neither the kernel nor a DHCP client would add again."""
    return {
        "addresses": [a for a in state["addresses"] if a["dev"] in devices and a["scope"] == "global" and not a.get("dynamic")],
        "routes": [r for r in state["routes"] if r["dev"] in devices and r["protocol"] not in AUTOMATIC_PROTOCOLS],
    }


def is_owned(route: Json, owned: Json) -> bool:
    """Return whether a route comes from the old or the new configuration, and not from another program."""
    is_from_dhclient = (route["version"], route["protocol"]) == (4, "boot") and route["dev"] in owned["dhcp_devices"]
    return is_from_dhclient or (route["protocol"] in ("boot", "static") and [route["dst"], route["gateway"]] in owned["routes"])


def foreign_part(state: Json, change: Json) -> Json:
    """Return the addresses and routes of other programs, on the devices that have them after the change."""
    successors, owned = change["successors"], change["owned"]
    static = static_part(state, successors)
    return {
        "addresses": [a for a in static["addresses"] if a["cidr"] not in owned["addresses"] and successors[a["dev"]] == a["dev"]],
        "routes": [{**r, "dev": successors[r["dev"]]} for r in static["routes"] if not is_owned(r, owned)],
    }


def removal_commands(state: Json, device: str, owned: Json, kept: Collection[str]) -> list[list[str]]:
    """Return the arguments of `ip` that remove a device's configuration, except the addresses in `kept`."""
    commands = [[version, "route", "flush", "dev", device, "protocol", protocol] for version, protocol in (("-4", "dhcp"), ("-6", "ra"))]
    # From version 257 on, networkd gives advertised routes (protocol 9) next-hop objects, on which `route flush` fails.
    commands.insert(0, ["nexthop", "flush", "dev", device, "protocol", "9"])
    commands += [route_command("delete", r) for r in state["routes"] if r["dev"] == device and is_owned(r, owned)]
    for address in state["addresses"]:
        is_obsolete = address.get("dynamic") or (address["cidr"] in owned["addresses"] and address["cidr"] not in kept)
        if address["dev"] == device and address["scope"] == "global" and is_obsolete:
            commands.append(address_command("delete", address))
    return commands


def restore_commands(state: Json, wanted: Json) -> list[list[str]]:
    """Return the arguments of `ip` that add the addresses and routes of `wanted` that `state` lacks."""

    def identity(entry: Json) -> tuple[object, ...]:
        return tuple(entry.get(key) for key in ("dev", "cidr", "dst", "gateway", "table"))

    present = set(map(identity, state["addresses"] + state["routes"]))
    commands = [address_command("add", address) for address in wanted["addresses"] if identity(address) not in present]
    # A gateway may be reachable only through a direct route.
    routes = sorted(wanted["routes"], key=lambda route: bool(route["gateway"]))
    return commands + [route_command("append", route) for route in routes if identity(route) not in present]


def address_command(verb: str, address: Json) -> list[str]:
    words = [address["local"], "peer", f"{address['address']}/{address['prefixlen']}"] if "address" in address else [address["cidr"]]
    if "label" in address:
        words += ["label", address["label"]]
    if verb == "add" and address.get("noprefixroute"):
        words.append("noprefixroute")
    return ["address", verb, *words, "dev", address["dev"]]


def route_command(verb: str, route: Json) -> list[str]:
    words = [f"-{route['version']}", "route", verb, route["dst"]]
    if "via" in route:  # a gateway of the other family
        words += ["via", route["via"]["family"], route["via"]["host"]]
    for key in ("from", "gateway", "dev", "protocol", "table", "metric", "scope", "prefsrc"):
        if route.get(key):
            words += [{"gateway": "via", "prefsrc": "src"}.get(key, key), str(route[key])]
    if verb != "delete":
        words += [word for metrics in route.get("metrics", ()) if "mtu" in metrics for word in ("mtu", str(metrics["mtu"]))]
    return words + (["onlink"] if "onlink" in route.get("flags", ()) else [])
