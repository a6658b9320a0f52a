"""Lists this host's IP addresses."""

from __future__ import annotations

import ifaddr


def own_addresses() -> set[str]:
    """Return the addresses of all interfaces. Blocking."""
    return {
        ip.ip if isinstance(ip.ip, str) else ip.ip[0]
        for adapter in ifaddr.get_adapters()
        for ip in adapter.ips
    }


def device_with_address(address: str) -> str:
    """Return the name of the interface that has an address, or ''. Blocking."""
    for adapter in ifaddr.get_adapters():
        if any(address == (ip.ip if isinstance(ip.ip, str) else ip.ip[0]) for ip in adapter.ips):
            return adapter.nice_name.partition(":")[0]  # An address label has the form eth0:1.
    return ""
