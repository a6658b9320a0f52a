"""Announces this node's HTTPS listener on the local network by multicast DNS."""

from __future__ import annotations

import asyncio
import socket

import structlog
from zeroconf.asyncio import AsyncServiceInfo, AsyncZeroconf

from blixard.aiokit.blocking import in_thread
from blixard.client.discovery.mdns import CLUSTER, SERVICE
from blixard.config.formats import is_unspecified, parse_bind_address
from blixard.daemon.host import facts as host
from blixard.security.node_identity import NodeIdentity

_log = structlog.get_logger(__name__)

# An address for looking up the default route. The address is reserved for documentation (RFC 5737),
# so no other route matches it.
_DEFAULT_ROUTE_PROBE = "192.0.2.1"


async def announce(identity: NodeIdentity, listener: str) -> None:
    """Announce the listener until cancelled, then withdraw the announcement.

    The announcement is sent only on the network of `_announced_address`, so that it does not reach
    the VM networks. The announcement contains only the host's address on that network, because
    clients there cannot use the host's other addresses.

    :param listener: the listener's address, as ``HOST:PORT``.
    :raises Exception: on any failure. The caller passes the error to `log_failure`.
    """
    name, port = parse_bind_address(listener)
    address = await in_thread(lambda: _announced_address(name))
    async with AsyncZeroconf(interfaces=[address]) as network:
        info = AsyncServiceInfo(
            SERVICE,
            f"{_instance_name(identity)}.{SERVICE}",
            port=port,
            properties={CLUSTER: identity.cluster_id},
            server=f"{identity.name}.{identity.cluster_id}.local.",
            parsed_addresses=[address],
        )
        await (await network.async_register_service(info, allow_name_change=True))
        _log.info("announced", address=address, port=port)
        await asyncio.get_running_loop().create_future()


def log_failure(error: BaseException) -> None:
    """Log a failed announcement. The node keeps serving."""
    _log.warning("failed to announce this node by multicast DNS", error=str(error) or repr(error))


def _instance_name(identity: NodeIdentity) -> str:
    """Return the service instance name: the node's name and the start of the cluster ID.

    The cluster ID is included because nodes of different clusters can have the same name.
    """
    cluster = identity.cluster_id[:8]
    return f"{identity.name[: 62 - len(cluster)]}-{cluster}"


def _announced_address(name: str) -> str:
    """Return the IPv4 address to announce for the listener.

    If the listener is bound to a wildcard address, return the source address of the default route.
    """
    return (
        host.source_address_for(_DEFAULT_ROUTE_PROBE)
        if is_unspecified(name)
        else socket.gethostbyname(name)
    )
