"""Reads the traffic counters of the host's network interfaces. Source: proc(5), /proc/net/dev."""

from __future__ import annotations

from pathlib import Path
from typing import NamedTuple


class Traffic(NamedTuple):
    """The bytes that the host has received from an interface, and transmitted to the interface."""

    received: int
    transmitted: int


def read_traffic(proc: Path = Path("/proc")) -> dict[str, Traffic]:
    """Return the counters of all interfaces, by name. Blocking."""
    traffic = {}
    for line in (proc / "net/dev").read_text(errors="replace").splitlines()[2:]:
        name, _, counters = line.rpartition(":")
        fields = counters.split()
        traffic[name.strip()] = Traffic(int(fields[0]), int(fields[8]))
    return traffic
