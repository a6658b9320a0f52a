"""Maintains the nftables table that admits VXLAN packets only from cluster nodes.

The table marks the packets of cluster nodes, and each VXLAN device drops unmarked frames. If a
reload of the host's firewall removes the table, the VXLAN devices therefore drop all frames instead
of accepting frames from any sender.
"""

from __future__ import annotations

import hashlib
from collections.abc import Collection
from ipaddress import IPv4Address, IPv6Address

from blixard.hypervisor.networks.packet_filters import TRUSTED_MARK
from blixard.hypervisor.networks.tools import run
from blixard.model.network import VXLAN_PORT, NetworkRecord
from blixard.model.syntax.subnet import hosts_address

TABLE = "blixard_vxlan"
SOURCE_PORTS = (512, 1023)
"""The source ports of VXLAN packets.

These privileged ports keep guests from forging VXLAN packets. Guests on the networks ``user`` and
``nat`` send with their host's address, but never from these ports: QEMU may not bind them, and
libvirt's NAT uses only source ports from 1024 upwards.
"""


def ensure_table(
    networks: Collection[NetworkRecord],
    nodes: Collection[IPv4Address | IPv6Address],
    nat_bridge: str,
) -> None:
    """Replace the table atomically, unless it already has the desired rules. This call blocks.

    Only the VNIs of `networks` are filtered, so the host can also have VXLAN devices that Blixard
    does not manage.
    """
    vnis = [network.vni for network in networks]
    ours = f"udp dport {VXLAN_PORT} @th,96,24 {{ {', '.join(map(str, sorted(vnis)))} }}"
    from_nodes = [
        f"{family} saddr {{ {', '.join(addresses)} }}"
        for family, version in (("ip", 4), ("ip6", 6))
        if (addresses := sorted(str(node) for node in nodes if node.version == version))
    ]
    ports = "udp sport {}-{}".format(*SOURCE_PORTS)
    marking = "".join(
        f"{source} {ports} {ours} meta mark set {TRUSTED_MARK} accept\n" for source in from_nodes
    )
    spoofing = "".join(f'iifname "{nat_bridge}" {source} drop\n' for source in from_nodes)
    # Let only the bridges of cluster networks reach those networks' DNS servers. Otherwise a guest
    # on the network ``user`` could look up the names of another tenant's VMs.
    servers = sorted(hosts_address(net.spec.subnet) for net in networks if net.spec.subnet)
    hiding = f'ip daddr {{ {", ".join(servers)} }} iifname != "bxn*" drop' if servers else ""
    version = hashlib.sha256(f"{ours}{marking}{spoofing}{hiding}".encode()).hexdigest()[:16]
    if version in run("nft", "list", "table", "inet", TABLE, check=False):
        return
    script = f"""
        table inet {TABLE}
        delete table inet {TABLE}
        table inet {TABLE} {{
            chain prerouting {{
                type filter hook prerouting priority -300
                {spoofing}
            }}
            chain input {{
                type filter hook input priority 200
                {marking}
                {hiding}
                {ours} counter drop comment "{version}"
            }}
        }}
    """
    run("nft", "--file", "-", stdin=script)


def remove_table() -> None:
    """Remove the table, if the table exists. This call blocks."""
    run("nft", "delete", "table", "inet", TABLE, check=False)
