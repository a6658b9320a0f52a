"""Generates docs/reference/configuration.md and packaging/blixard.toml from the table of keys.

Regenerate both files after changing a setting::

    python -m blixard.config.reference docs > docs/reference/configuration.md
    python -m blixard.config.reference sample > packaging/blixard.toml
"""

from __future__ import annotations

import sys
from collections.abc import Iterator
from itertools import groupby

from blixard.config.checks import UNIMPLEMENTED
from blixard.config.keys import KEYS, Key, format_value
from blixard.config.layers import CLIENT_VARIABLES, PREFIX, SHORT_VARIABLES

_INTRODUCTION = (
    "# Configuration\n\n`blixardd` reads its settings from four sources, in order of "
    "precedence:\n\n1. flags: `--set transport.grpc.bind_address=10.0.0.1:7001`;\n2. environment "
    f"variables: `{PREFIX}` and the key's name in upper case, joined by underscores, for\n   "
    "example `BLIXARD_TRANSPORT_GRPC_BIND_ADDRESS`;\n3. the TOML file, "
    "`/etc/blixard/blixard.toml`;\n4. the defaults below.\n\nIn flags and variables, lists are "
    "comma separated (`a,b`), tables are `key=value,key=value`,\nand networks are "
    "`name=bridge,name=bridge`.\nA list or table completely replaces the value from a source of "
    "lower precedence.\n\nA size or a duration is either a number in the key's unit or a string "
    'with its own unit:\n`max_body_size = "8MiB"`, `stop_timeout_seconds = "1m 30s"` ([all '
    "forms](values.md)).\n\nThe daemon does not start if a key is unknown or a value is out of "
    "range. It reports all problems\nat once, each with its key. A setting marked *Not yet* is "
    "accepted, but causes a warning if its\nvalue requests the unimplemented feature.\n"
)


_NETWORKS = (
    "## Networks\n\nA VM can connect to network `user`, to network `nat` (see `vm.nat_network`), "
    "and to the host\nbridges that are configured here. Callers select a network by name and "
    'cannot specify a bridge.\n\n    [networks.lan]\n    bridge = "br0"\n\nThe bridge must '
    "exist when a VM that uses it starts. blixardd does not create or change bridges.\nThe node "
    "learns a guest's address on a bridge from the host's neighbour table, after the host "
    "and\nthe guest have exchanged traffic.\nIf you change a network's bridge or remove the "
    "network, a VM on that network is affected at its\nnext change: the VM then gets the new "
    "bridge, or reports that the network does not exist.\n\n`nat` is a libvirt network with its "
    "own bridge, DHCP by dnsmasq (package dnsmasq-base) and address\ntranslation. The node "
    "creates the network when the first VM on it starts, and marks it as managed\nby Blixard. The "
    "network is transient: libvirt neither stores nor starts it, and the node creates it\nagain "
    "for the next VM after a host reboot. The network persists across daemon restarts and "
    "after\nits last VM is gone. To remove it then, run `virsh net-destroy blixard-nat`.\n\nThe "
    "node does not touch a network or interface of that name that it did not create. It also "
    "does\nnot create the network if the host has a route into `vm.nat_subnet` other than the "
    "default route.\nIn both cases, VMs on `nat` fail to start and report the reason. A new "
    "subnet takes effect when the\nnetwork is next created. libvirt enables IPv4 forwarding on "
    "the host for this network. Two nodes on\none host need different network names and "
    "subnets.\n\nA VM's address on `nat` is unique in the cluster. It is assigned automatically "
    "or specified (`--nic\nnetwork=nat,address=192.168.147.10`), and the guest gets it by DHCP. "
    "The VM keeps the address when\nit migrates to a node with the same subnet. If the target has "
    "another subnet, the address changes,\nand the migration plan reports this. If all addresses "
    "of a subnet are in use in the cluster, the VM\ngets an address that is free on its own "
    "node.\n\n| Key | Default | Accepts | Meaning |\n|---|---|---|---|"
)


def docs() -> str:
    """Return the reference page as Markdown."""
    parts = [_INTRODUCTION, "## Short environment variables\n"]
    parts.append("| Variable | Setting |\n|---|---|")
    parts += [f"| `{variable}` | `{name}` |" for variable, name in SHORT_VARIABLES.items()]
    client = ", ".join(f"`{variable}`" for variable in sorted(CLIENT_VARIABLES))
    parts.append(f"\n{client} are client variables; the daemon ignores them.\n")
    for table, keys in _tables():
        head = f"## [{table}]\n\n| Key | Default | Accepts | Meaning |\n|---|---|---|---|"
        parts.append(head if table else _NETWORKS)
        parts += [_format_row(key) for key in keys]
        parts.append("")
    return "\n".join(parts).rstrip() + "\n"


def _format_row(key: Key) -> str:
    mark = f" *Not yet: {UNIMPLEMENTED[key.name].warning}.*" if key.name in UNIMPLEMENTED else ""
    expected = key.expected.replace("|", "\\|")
    return (
        f"| `{key.name}` | `{format_value(key.default)}` | {expected} | "
        f"{key.description.replace('<', '&lt;')}{mark} |"
    )


_SAMPLE_NETWORK = (
    "\n# To define a network for VMs, add a table like this at the end of the file:\n#   "
    '[networks.lan]\n#   bridge = "br0"'
)


def sample() -> str:
    """Return the sample file, which lists every key with its default, commented out."""
    parts = [
        "# Settings of blixardd. Each line that starts with # and a key shows the default.",
        "# See docs/reference/configuration.md for the valid values of each key.",
        "# The Debian package installs the manual in /usr/share/doc/blixard/docs.",
    ]
    for table, keys in _tables():
        parts.append(f"\n[{table}]" if table else _SAMPLE_NETWORK)
        for key in keys:
            unit = f" Unit: {key.unit}." if key.unit else ""
            choices = f" One of: {', '.join(key.choices)}." if key.choices else ""
            parts.append(f"# {key.description}{unit}{choices}")
            parts.append(f"#{key.path[-1]} = {format_value(key.default)}")
    return "\n".join(parts) + "\n"


def _tables() -> Iterator[tuple[str, list[Key]]]:
    for path, keys in groupby(KEYS.values(), key=lambda key: key.path[:-1]):
        yield ".".join(path), list(keys)


if __name__ == "__main__":
    sys.stdout.write({"docs": docs, "sample": sample}[sys.argv[1]]())
