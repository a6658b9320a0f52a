"""What passes between the hosts while a guest moves, and rules of the lab's network that lose it.

A guest's way has four connections from the source to the target's port for moves. The source opens
them in this order: the pulse, libvirt's, that of the disks, that of the memory.
"""

from __future__ import annotations

import re
import subprocess

from tests.support.clusters.lab import Lab
from tests.system.lab.moves.host import Host

PORT = 7004
PULSE, LIBVIRT = 0, 1
_RULES = f"""\
table bridge NAME {{
    set opened {{ typeof ip saddr . tcp sport; flags dynamic, timeout; timeout 1h; }}
    chain forward {{
        type filter hook forward priority 1;
        tcp dport {PORT} tcp flags & (syn | ack) == syn add @opened {{ ip saddr . tcp sport }}
    }}
}}
"""
_ELEMENT = re.compile(r"([\d.]+) \. (\d+) .*expires (\w+)")


class Wires:
    """Rules of one lab's network under a name of their own."""

    def __init__(self, lab: Lab, name: str) -> None:
        self._net = lab.directory / "net"
        self._table = f"bridge {name}"
        self.heal()

    def heal(self) -> None:
        """Lose nothing any more."""
        self._nft(
            f"table {self._table} {{}}\ndelete table {self._table}\n"
            + _RULES.replace("bridge NAME", self._table)
        )

    def ports(self, source: Host) -> list[int]:
        """Those from which the source has opened connections for a guest, in that order, since
        the last `heal`.
        """
        found = []
        for line in self._nft(f"list set {self._table} opened").replace(",", "\n").splitlines():
            if match := _ELEMENT.search(line):
                address, port, left = match.groups()
                if address == source.address:
                    found.append((_milliseconds(left), int(port)))
        return [port for _, port in sorted(found)]

    def lose_new_ones(self, source: Host) -> None:
        """No further connection for a guest that leaves the source."""
        self._lose(f"ip saddr {source.address} tcp dport {PORT} tcp flags & (syn | ack) == syn")

    def lose_sent(self, source: Host, port: int) -> None:
        """What the source sends on a connection that it has opened from `port`."""
        self._lose(f"ip saddr {source.address} tcp dport {PORT} tcp sport {port}")

    def lose_answers(self, source: Host, port: int) -> None:
        """What it is answered there."""
        self._lose(f"ip daddr {source.address} tcp sport {PORT} tcp dport {port}")

    def lose_words(self, host: Host) -> None:
        """What a host's daemon and others say to each other; guests on their way pass."""
        for end in ("saddr", "daddr"):
            self._lose(f"ip {end} {host.address} tcp dport != {PORT} tcp sport != {PORT}")

    def _lose(self, what: str) -> None:
        # This machine's own address is not behind the bridge's port of any host.
        self._nft(f'add rule {self._table} forward iifname "vb-*" oifname "vb-*" {what} drop')

    def _nft(self, rules: str) -> str:
        command = ["nsenter", f"--net={self._net}", "nft", "-f", "-"]
        done = subprocess.run(command, input=rules, text=True, capture_output=True, check=False)
        assert done.returncode == 0, done.stderr
        return done.stdout


def _milliseconds(left: str) -> int:
    """Of a time as nft writes it: 59m58s392ms."""
    units = {"d": 86_400_000, "h": 3_600_000, "m": 60_000, "s": 1000, "ms": 1}
    return sum(int(count) * units[unit] for count, unit in re.findall(r"(\d+)(ms|[dhms])", left))
