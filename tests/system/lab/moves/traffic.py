"""Packet filter rules that observe and drop the migration traffic between lab hosts.

The source of a migration opens its connections in this order: heartbeat, read-only volumes (if the
VM has any), libvirt, disks, memory. All of them go to the tunnel's port, except that the disks and
the memory have their own ports with native TLS. The source then first probes those ports.
"""

from __future__ import annotations

import re
import subprocess
from itertools import dropwhile

from tests.support.clusters.lab import Lab
from tests.system.lab.moves.host import Host

PORT = 7004
ALL_PORTS = "7004-7020"
"""The tunnel's port and the ports for native TLS."""
IMAGE_PORT = 7003
_ACK_BYTES_MAX = 80
"""The IP and TCP headers with all options."""
_SYN = "tcp flags & (syn | ack) == syn"
_RULES = f"""\
table bridge NAME {{
    set opened {{ typeof ip saddr . tcp sport . tcp dport; flags dynamic, timeout; timeout 1h; }}
    chain forward {{
        type filter hook forward priority 1;
        tcp dport {ALL_PORTS} {_SYN} add @opened {{ ip saddr . tcp sport . tcp dport }}
    }}
}}
"""
_ELEMENT = re.compile(r"([\d.]+) \. (\d+) \. (\d+) .*expires (\w+)")


class PacketFilter:
    """A named nftables table on a lab's bridge."""

    def __init__(self, lab: Lab, name: str) -> None:
        self._net = lab.directory / "net"
        self._table = f"bridge {name}"
        self.heal()

    def heal(self) -> None:
        """Remove all drop rules."""
        self._nft(
            f"table {self._table} {{}}\ndelete table {self._table}\n"
            + _RULES.replace("bridge NAME", self._table)
        )

    def ports(self, source: Host) -> list[int]:
        """Return the ports of the source's migration connections since `heal`, in order.

        The probes are left out.
        """
        found = []
        for line in self._nft(f"list set {self._table} opened").replace(",", "\n").splitlines():
            if match := _ELEMENT.search(line):
                address, port, target_port, left = match.groups()
                if address == source.address:
                    found.append((_milliseconds(left), int(port), int(target_port)))
        return [port for _, port, _ in dropwhile(lambda row: row[2] != PORT, sorted(found))]

    def drop_new_connections(self, source: Host) -> None:
        """Drop new migration connections from the source."""
        self._drop(f"ip saddr {source.address} tcp dport {ALL_PORTS} {_SYN}")

    def drop_sent(self, source: Host, port: int) -> None:
        """Drop what the source sends on its connection from `port`."""
        self._drop(f"ip saddr {source.address} tcp dport {PORT} tcp sport {port}")

    def drop_replies(self, source: Host, port: int) -> None:
        """Drop the data that the source receives on its connection from `port`.

        Bare acknowledgements pass. Otherwise an unacknowledged keepalive of libvirt would block
        the source's later requests too.
        """
        connection = f"ip daddr {source.address} tcp sport {PORT} tcp dport {port}"
        self._drop(f"{connection} ip length > {_ACK_BYTES_MAX}")

    def drop_data_channels(self, source: Host, target: Host) -> None:
        """Drop the migration and replication traffic from the source to one host."""
        self._drop(f"ip saddr {source.address} ip daddr {target.address} tcp dport {ALL_PORTS}")

    def drop_cluster_traffic(self, host: Host) -> None:
        """Drop all traffic between a host and the other hosts, except for migrations."""
        for end in ("saddr", "daddr"):
            self._drop(f"ip {end} {host.address} tcp dport != {ALL_PORTS} tcp sport != {ALL_PORTS}")

    def throttle_images(self, kib_per_second: int) -> None:
        """Limit the combined rate of all image transfers."""
        for end in ("sport", "dport"):
            self._drop(f"tcp {end} {IMAGE_PORT} limit rate over {kib_per_second} kbytes/second")

    def _drop(self, what: str) -> None:
        # Match only traffic between hosts, so that this machine can still reach them.
        self._nft(f'add rule {self._table} forward iifname "vb-*" oifname "vb-*" {what} drop')

    def _nft(self, rules: str) -> str:
        command = ["nsenter", f"--net={self._net}", "nft", "-f", "-"]
        result = subprocess.run(command, input=rules, text=True, capture_output=True, check=False)
        assert result.returncode == 0, result.stderr
        return result.stdout


def _milliseconds(left: str) -> int:
    """Parse a duration in nft's format, such as 59m58s392ms."""
    units = {"d": 86_400_000, "h": 3_600_000, "m": 60_000, "s": 1000, "ms": 1}
    return sum(int(count) * units[unit] for count, unit in re.findall(r"(\d+)(ms|[dhms])", left))
