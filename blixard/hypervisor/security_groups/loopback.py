"""Builds the nftables table that keeps guests on ``user`` from the host's loopback address. Pure.

Such a guest has no tap device: its QEMU opens each connection from a socket of the host. The table
recognizes those sockets by their group ID, which QEMU has from its start. The table therefore lists
no guests, and is never removed.
"""

from __future__ import annotations

TABLE = "blixard_loopback"
GROUP_ID = 65527
"""Neither Debian nor systemd assigns this ID. It must be equal on all hosts, for migrations."""


def script(nat_bridge: str) -> str:
    """Return one transaction that loads the table.

    Through the host, a guest could also reach the other tenants' guests on `nat_bridge`.
    """
    # The priority precedes destination NAT, with which Docker publishes ports on 127.0.0.1.
    return f"""\
add table inet {TABLE}
flush table inet {TABLE}
table inet {TABLE} {{
set nat_bridges {{ type ifname; elements = {{ "{nat_bridge}" }} }}
chain output {{
type filter hook output priority -150;
meta skgid {GROUP_ID} jump guests
}}
chain guests {{
oifname @nat_bridges counter reject
meta l4proto {{ tcp, udp }} th dport 53 accept comment "the host's name server can be local"
ip daddr 127.0.0.0/8 counter reject
ip6 daddr ::1 counter reject
}}
}}
"""


def is_loaded(listing: str, nat_bridge: str) -> bool:
    """Return whether the table's listing has the rules and the bridge."""
    return "jump guests" in listing and f'"{nat_bridge}"' in listing
