"""Queries the host for its names, addresses, users, groups and boot ID."""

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


def host_names() -> tuple[str, ...]:
    """Return the names and addresses by which clients reach this host, sorted and unique."""
    names = {"localhost", "127.0.0.1", "::1", socket.gethostname().lower().rstrip(".")}
    return tuple(sorted(names | _ipv4_addresses() | _ipv6_addresses()))


def _ipv4_addresses() -> set[str]:
    """Return the first IPv4 address of each interface."""
    return {_ipv4_address(name) for _, name in socket.if_nameindex()} - {""}


def _ipv4_address(name: str) -> str:
    """Return the first IPv4 address of an interface (netdevice(7)), or '' if it has none."""
    request = struct.pack("256s", name.encode()[:15])
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
        try:
            reply = fcntl.ioctl(probe.fileno(), _SIOCGIFADDR, request)
        except OSError:
            return ""
    return socket.inet_ntoa(reply[20:24])


def _ipv6_addresses() -> set[str]:
    """Return the global IPv6 addresses listed in /proc/net/if_inet6."""
    table = Path("/proc/net/if_inet6")
    if not table.exists():
        return set()
    rows = (line.split() for line in table.read_text().splitlines())
    return {str(ipaddress.IPv6Address(int(row[0], 16))) for row in rows if row[3] == _SCOPE_GLOBAL}


def lan_address() -> str:
    """Return the address at which other hosts can most likely reach this host, or ''.

    Use this guess if `source_address_for` fails because there is no route. A physical NIC, or a
    bridge with a physical NIC, is preferred to virtual interfaces.
    """
    candidates = []
    for index, name in socket.if_nameindex():
        address = _ipv4_address(name)
        if address and not address.startswith("127.") and _is_up(name):
            candidates.append((_interface_rank(name), index, address))
    return min(candidates)[2] if candidates else next(iter(sorted(_ipv6_addresses())), "")


def _interface_rank(name: str) -> int:
    interface = Path("/sys/class/net", name)
    ports = interface / "brif"
    if not ports.is_dir():
        return 0 if (interface / "device").exists() else 1
    return 0 if any((port / "device").exists() for port in _bridge_interfaces(ports)) else 2


def _bridge_interfaces(ports: Path) -> list[Path]:
    return [Path("/sys/class/net", port.name) for port in ports.iterdir()]


def _is_up(name: str) -> bool:
    try:
        return Path("/sys/class/net", name, "operstate").read_text().strip() != "down"
    except OSError:
        return True  # in some containers, /sys does not list this interface


def boot_id() -> str:
    """Return the boot ID as other programs on the host see it.

    The systemd unit passes the ID in the environment variable BOOT_ID. /proc is only the fallback,
    because the unit's sandbox mounts a new /proc. If this host is a container, that new mount shows
    the outer machine's boot ID instead of the container's.
    """
    try:
        return str(UUID(os.environ["BOOT_ID"]))
    except (KeyError, ValueError):
        return Path("/proc/sys/kernel/random/boot_id").read_text().strip()


def is_shutting_down() -> bool:
    """Return whether this daemon runs under systemd and the host is stopping. Blocks briefly."""
    if "NOTIFY_SOCKET" not in os.environ:
        return False
    try:
        result = subprocess.run(
            ["systemctl", "is-system-running"], capture_output=True, timeout=5, check=False
        )
    except (OSError, subprocess.TimeoutExpired):
        return False
    return result.stdout.strip() == b"stopping"


@cache
def user_name(uid: int) -> str:
    """Return the name of a user, or ``uid N`` if the user is unknown."""
    try:
        return pwd.getpwuid(uid).pw_name
    except KeyError:
        return f"uid {uid}"


def group_exists(name: str) -> bool:
    """Return whether the group exists on this host."""
    try:
        grp.getgrnam(name)
    except KeyError:
        return False
    return True


def source_address_for(host: str) -> str:
    """Return the source address that this host uses to reach `host`.

    :raises OSError: if there is no route.
    """
    family, _, _, _, destination = socket.getaddrinfo(host, 1, type=socket.SOCK_DGRAM)[0]
    with socket.socket(family, socket.SOCK_DGRAM) as probe:
        probe.connect(destination)  # chooses a route, and sends nothing
        return str(probe.getsockname()[0])
