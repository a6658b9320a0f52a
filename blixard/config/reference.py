"""Generates docs/reference/configuration.md and packaging/blixard.toml from the table of keys.

Regenerate both files after changing a setting::

    python -m blixard.config.reference docs > docs/reference/configuration.md
    python -m blixard.config.reference sample > packaging/blixard.toml
"""

from __future__ import annotations

import sys
from collections.abc import Iterator
from itertools import groupby

from blixard.config.checks import NOT_YET
from blixard.config.keys import KEYS, Key, show
from blixard.config.layers import CLIENT_VARIABLES, PREFIX, SHORT_VARIABLES

_INTRODUCTION = f"""\
# Configuration

`blixardd` reads its settings from four places. Each wins over those after it:

1. flags: `--set transport.grpc.bind_address=10.0.0.1:7001`;
2. environment variables: `{PREFIX}` and the key's name in capitals, joined by underscores, for
   instance `BLIXARD_TRANSPORT_GRPC_BIND_ADDRESS`;
3. the TOML file, `/etc/blixard/blixard.toml`;
4. the defaults below.

In flags and variables, lists are comma separated (`a,b`) and tables are `key=value,key=value`;
networks are `name=bridge,name=bridge`.
A list or table replaces the one of a lower place as a whole.

A size or a duration is a number of the key's unit, or a text with a unit of its own:
`max_body_size = "8MiB"`, `stop_timeout_seconds = "1m 30s"` ([all forms](values.md)).

An unknown key and a value out of its limits stop the start, and every problem is reported at
once with its line. A setting marked *Not yet* is accepted and, if its value asks for what is not
there, warned about.
"""


_NETWORKS = """\
## Networks

VMs can be on network `user`, on `nat` (see `vm.nat_network`) and on bridges of the host that are
named here. Callers choose among these names, never a bridge by itself.

    [networks.lan]
    bridge = "br0"

The bridge must be there when a VM that is on it starts; blixardd makes none and changes none.
What the guest's address on it is, the node knows once host and guest have spoken to each other,
from the host's neighbour table.
Another bridge for a name, or a network that is no longer there, concerns a VM that is on it when
the VM is next changed: it then gets the other bridge, or says that there is no such network.

`nat` is a network of libvirt's with its own bridge, DHCP by dnsmasq (package dnsmasq-base) and
address translation. The node makes it when the first VM on it starts, marked as its own; it is
transient, so libvirt neither keeps nor starts it, and after a boot of the host the next VM on it
makes it anew. It stays while the daemon restarts, and when no VM is left on it; `virsh net-destroy
blixard-nat` removes it then. A network or interface of that name which is not the node's is left
alone, and so is the host when it has a route into `vm.nat_subnet` (other than the default route):
VMs on `nat` then do not start, and say why. Another subnet takes effect when the network is made
anew. libvirt turns on the host's IPv4 forwarding for it. Two nodes on one host need two names and
two subnets.

A VM's address on `nat` is its own in the whole cluster, drawn or chosen (`--nic
network=nat,address=192.168.147.10`), and the guest gets it by DHCP. It stays when the VM moves to a
node with the same subnet. With another subnet there it changes, and the plan of the move says so.
Where all addresses of a subnet are taken, one that is free on the VM's node is given.

| Key | Default | Accepts | Meaning |
|---|---|---|---|"""


def docs() -> str:
    """Return the reference page as Markdown."""
    parts = [_INTRODUCTION, "## Short environment variables\n"]
    parts.append("| Variable | Setting |\n|---|---|")
    parts += [f"| `{variable}` | `{name}` |" for variable, name in SHORT_VARIABLES.items()]
    client = ", ".join(f"`{variable}`" for variable in sorted(CLIENT_VARIABLES))
    parts.append(f"\n{client} belong to the client; the daemon ignores them.\n")
    for table, keys in _tables():
        head = f"## [{table}]\n\n| Key | Default | Accepts | Meaning |\n|---|---|---|---|"
        parts.append(head if table else _NETWORKS)
        parts += [_row(key) for key in keys]
        parts.append("")
    return "\n".join(parts).rstrip() + "\n"


def _row(key: Key) -> str:
    mark = f" *Not yet: {NOT_YET[key.name].text}.*" if key.name in NOT_YET else ""
    expected = key.expected.replace("|", "\\|")
    return (
        f"| `{key.name}` | `{show(key.default)}` | {expected} | "
        f"{key.description.replace('<', '&lt;')}{mark} |"
    )


_SAMPLE_NETWORK = """
# A network for VMs looks like this, at the end of the file:
#   [networks.lan]
#   bridge = "br0\""""


def sample() -> str:
    """Return the sample file, which lists every key with its default, commented out."""
    parts = [
        "# Settings of blixardd. Each line that starts with # and a key shows the default.",
        "# docs/reference/configuration.md says what each key accepts.",
    ]
    for table, keys in _tables():
        parts.append(f"\n[{table}]" if table else _SAMPLE_NETWORK)
        for key in keys:
            unit = f" Unit: {key.unit}." if key.unit else ""
            choices = f" One of: {', '.join(key.choices)}." if key.choices else ""
            parts.append(f"# {key.description}{unit}{choices}")
            parts.append(f"#{key.path[-1]} = {show(key.default)}")
    return "\n".join(parts) + "\n"


def _tables() -> Iterator[tuple[str, list[Key]]]:
    for path, keys in groupby(KEYS.values(), key=lambda key: key.path[:-1]):
        yield ".".join(path), list(keys)


if __name__ == "__main__":
    sys.stdout.write({"docs": docs, "sample": sample}[sys.argv[1]]())
