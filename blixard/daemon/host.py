"""What the daemon asks of its host: names, addresses, users, groups, this boot."""

from __future__ import annotations

import fcntl
import grp
import ipaddress
import os
import pwd
import socket
import struct
import subprocess
from functools import cache
from pathlib import Path
from uuid import UUID

_SIOCGIFADDR = 0x8915
_SCOPE_GLOBAL = "00"


def names() -> tuple[str, ...]:
    """The names and addresses under which clients reach this host, sorted, none twice."""
    found = {"localhost", "127.0.0.1", "::1", socket.gethostname().lower().rstrip(".")}
    return tuple(sorted(found | _ipv4_addresses() | _ipv6_addresses()))


def _ipv4_addresses() -> set[str]:
    """The first IPv4 address of each interface."""
    return {_ipv4_address(name) for _, name in socket.if_nameindex()} - {""}


def _ipv4_address(name: str) -> str:
    """The first IPv4 address of an interface (netdevice(7)); '' where it has none."""
    request = struct.pack("256s", name.encode()[:15])
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
        try:
            reply = fcntl.ioctl(probe.fileno(), _SIOCGIFADDR, request)
        except OSError:
            return ""
    return socket.inet_ntoa(reply[20:24])


def _ipv6_addresses() -> set[str]:
    """The global IPv6 addresses, as /proc/net/if_inet6 lists them."""
    table = Path("/proc/net/if_inet6")
    if not table.exists():
        return set()
    rows = (line.split() for line in table.read_text().splitlines())
    return {str(ipaddress.IPv6Address(int(row[0], 16))) for row in rows if row[3] == _SCOPE_GLOBAL}


def lan_address() -> str:
    """The address by which others most likely reach a host that has no default route; '' for none.

    That of a network card, or of a bridge that has one, comes before those of inner networks.
    """
    found = []
    for index, name in socket.if_nameindex():
        address = _ipv4_address(name)
        if address and not address.startswith("127.") and _is_up(name):
            found.append((_rank(name), index, address))
    return min(found)[2] if found else next(iter(sorted(_ipv6_addresses())), "")


def _rank(name: str) -> int:
    interface = Path("/sys/class/net", name)
    ports = interface / "brif"
    if not ports.is_dir():
        return 0 if (interface / "device").exists() else 1
    return 0 if any((port / "device").exists() for port in _interfaces(ports)) else 2


def _interfaces(ports: Path) -> list[Path]:
    return [Path("/sys/class/net", port.name) for port in ports.iterdir()]


def _is_up(name: str) -> bool:
    try:
        return Path("/sys/class/net", name, "operstate").read_text().strip() != "down"
    except OSError:
        return True  # where /sys tells of other interfaces, as in some containers


def boot_id() -> str:
    """The id of this boot, as programs of the host see it.

    The unit says it. Its sandbox has a /proc of its own, and where the host is a container, that
    has the id of the machine around it.
    """
    try:
        return str(UUID(os.environ["BOOT_ID"]))
    except (KeyError, ValueError):
        return Path("/proc/sys/kernel/random/boot_id").read_text().strip()


def is_going_down() -> bool:
    """Whether systemd runs this daemon, and shuts the host down or reboots it. Blocks briefly."""
    if "NOTIFY_SOCKET" not in os.environ:
        return False
    try:
        said = subprocess.run(
            ["systemctl", "is-system-running"], capture_output=True, timeout=5, check=False
        )
    except (OSError, subprocess.TimeoutExpired):
        return False
    return said.stdout.strip() == b"stopping"


@cache
def user_name(uid: int) -> str:
    """The name of a user, or ``uid N`` where there is none."""
    try:
        return pwd.getpwuid(uid).pw_name
    except KeyError:
        return f"uid {uid}"


def group_exists(name: str) -> bool:
    """Whether the host has that group."""
    try:
        grp.getgrnam(name)
    except KeyError:
        return False
    return True


def address_towards(host: str) -> str:
    """The address of this host from which it reaches another one.

    :raises OSError: where there is no way there.
    """
    family, _, _, _, there = socket.getaddrinfo(host, 1, type=socket.SOCK_DGRAM)[0]
    with socket.socket(family, socket.SOCK_DGRAM) as probe:
        probe.connect(there)  # chooses a route, and sends nothing
        return str(probe.getsockname()[0])
