"""Determines this host's peer address and detects changes while the daemon runs."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import AsyncIterator, Callable
from contextlib import suppress
from functools import partial

from blixard.aiokit.blocking import in_thread
from blixard.config.forms import is_unspecified, parse_bind_address
from blixard.config.settings import Cluster
from blixard.daemon.host import facts as host

_ANYWHERE = "192.0.2.1"  # in an example network (RFC 5737), so the default route applies
LOOK_SECONDS = 5.0


def member_address(settings: Cluster, there: str = _ANYWHERE) -> str:
    """Return the configured peer address, or else the source address used to reach `there`.

    :param there: a member's name or address.
    """
    if settings.advertise_address:
        return settings.advertise_address
    own, port = parse_bind_address(settings.bind_address)
    if is_unspecified(own):
        try:
            own = host.address_towards(there)
        # No route; prefer an address, as peers may resolve the host name wrongly or not at all.
        except OSError:
            own = host.lan_address() or socket.gethostname()
    return _shown(own, port)


async def moves(
    settings: Cluster, address: str, there: Callable[[], str | None]
) -> AsyncIterator[str]:
    """Yield each new address of this host, unless the settings fix the address.

    Losing the route to the other members does not count as a change.

    :param address: the current address.
    :param there: returns a member's name or address, if there is another member.
    """
    bound, port = parse_bind_address(settings.bind_address)
    if settings.advertise_address or not is_unspecified(bound):
        return
    while True:
        await asyncio.sleep(LOOK_SECONDS)
        with suppress(OSError):
            now = await in_thread(partial(host.address_towards, there() or _ANYWHERE))
            if _shown(now, port) != address:
                address = _shown(now, port)
                yield address


def _shown(own: str, port: int) -> str:
    return f"[{own}]:{port}" if ":" in own else f"{own}:{port}"
