"""Discovers nodes on the local network through multicast DNS (RFC 6762, 6763).

node1-CLUSTER._blixard._tcp.local.  SRV  0 0 8001 node1.CLUSTER.local.
node1-CLUSTER._blixard._tcp.local.  TXT  "cluster=CLUSTER"
"""

from __future__ import annotations

import asyncio

from zeroconf import Error, ServiceStateChange, Zeroconf
from zeroconf.asyncio import AsyncServiceBrowser, AsyncServiceInfo, AsyncZeroconf

from blixard.client.discovery.found import Found
from blixard.client.grammar import Address
from blixard.model.errors import BlixardError, Code

SERVICE = "_blixard._tcp.local."
CLUSTER = "cluster"
"""The TXT record's key for the cluster's id."""
ANSWER_SECONDS = 5.0
_MORE_NODES_SECONDS = 0.5
"""How long to listen for more nodes after one was found."""
_TTL_SECONDS = 60.0


async def browse(address: Address) -> Found:
    """Return the announced HTTPS listeners of the cluster in `address`, or of any cluster.

    :raises BlixardError: UNAVAILABLE for field ``endpoint`` if no node responds.
    """
    try:
        async with AsyncZeroconf() as network:
            endpoints = await _listen(network.zeroconf, address.path)
    except (OSError, RuntimeError, Error) as error:
        raise _discovery_error(
            address, f"multicast DNS is not available on this host: {error}"
        ) from error
    if not endpoints:
        raise _discovery_error(
            address, "no matching node is announced on the local network (transport.http.announce)"
        )
    return Found(tuple(endpoints), _TTL_SECONDS)


async def _listen(network: Zeroconf, cluster: str) -> dict[Address, None]:
    """Return the endpoints that respond in time, in the order of their responses."""
    loop = asyncio.get_running_loop()
    endpoints: dict[Address, None] = {}

    async def resolve(name: str) -> None:
        try:
            info = AsyncServiceInfo(SERVICE, name)
        except Error:
            return  # anyone can respond, even with an invalid name
        answered = await info.async_request(network, ANSWER_SECONDS * 1000)
        if answered and (nodes := _endpoints(info, cluster)):
            endpoints.update(dict.fromkeys(nodes))
            timeout.reschedule(min(timeout.when() or 0.0, loop.time() + _MORE_NODES_SECONDS))

    try:
        # Resolve each service in its own task, so that an unresponsive service cannot block the
        # others.
        async with asyncio.timeout(ANSWER_SECONDS) as timeout, asyncio.TaskGroup() as tasks:

            def on_service_change(name: str, state_change: ServiceStateChange, **_: object) -> None:
                if state_change is ServiceStateChange.Added:
                    tasks.create_task(resolve(name))

            async with AsyncServiceBrowser(network, SERVICE, handlers=[on_service_change]):
                await loop.create_future()  # wait for the timeout
    except TimeoutError:
        pass
    return endpoints


def _endpoints(info: AsyncServiceInfo, cluster: str) -> list[Address]:
    announced_id = info.properties.get(CLUSTER.encode()) or b""
    if not info.port or (cluster and announced_id.lower() != cluster.encode()):
        return []
    return [Address("https", host=host, port=info.port) for host in info.parsed_addresses()]


def _discovery_error(address: Address, message: str) -> BlixardError:
    return BlixardError(Code.UNAVAILABLE, f"{address}: {message}", field="endpoint")
