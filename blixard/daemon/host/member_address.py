"""Determines the address at which other nodes reach this host, and detects when it changes."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import AsyncIterator, Callable
from contextlib import suppress
from functools import partial

from blixard.aiokit.blocking import in_thread
from blixard.config.formats import is_unspecified, parse_bind_address
from blixard.config.settings import Cluster
from blixard.daemon.host import facts as host

# An address for looking up the default route. The address is reserved for documentation (RFC 5737),
# so no other route matches it.
_DEFAULT_ROUTE_PROBE = "192.0.2.1"
POLL_SECONDS = 5.0


def member_address(settings: Cluster, peer_host: str = _DEFAULT_ROUTE_PROBE) -> str:
    """Return the ``HOST:PORT`` at which other nodes reach this node.

    A configured address takes precedence. Without one, ``HOST`` is the source address that this
    host uses to reach `peer_host`.

    :param peer_host: another node's host name or IP address.
    """
    if settings.advertise_address:
        return settings.advertise_address
    own_host, port = parse_bind_address(settings.bind_address)
    if is_unspecified(own_host):
        try:
            own_host = host.source_address_for(peer_host)
        # There is no route to `peer_host`. Prefer an IP address to the host name, because peers may
        # resolve the name wrongly or not at all.
        except OSError:
            own_host = host.lan_address() or socket.gethostname()
    return _format_address(own_host, port)


async def watch_address_changes(
    settings: Cluster, address: str, peer_host: Callable[[], str | None]
) -> AsyncIterator[str]:
    """Yield each new address of this host. Yields nothing if a static address is configured.

    Losing the route to the other nodes does not count as a change.

    :param address: the current address.
    :param peer_host: returns another node's host name or IP address, or None if there is none.
    """
    bound, port = parse_bind_address(settings.bind_address)
    if settings.advertise_address or not is_unspecified(bound):
        return
    while True:
        await asyncio.sleep(POLL_SECONDS)
        with suppress(OSError):
            source_address = await in_thread(
                partial(host.source_address_for, peer_host() or _DEFAULT_ROUTE_PROBE)
            )
            if _format_address(source_address, port) != address:
                address = _format_address(source_address, port)
                yield address


def _format_address(ip: str, port: int) -> str:
    return f"[{ip}]:{port}" if ":" in ip else f"{ip}:{port}"
