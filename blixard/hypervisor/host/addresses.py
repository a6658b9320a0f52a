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
