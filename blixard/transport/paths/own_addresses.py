"""Finds the addresses at which peers may reach this node's UDP port directly."""

from __future__ import annotations

import asyncio

import structlog

from blixard.aiokit.blocking import in_thread
from blixard.model.errors import BlixardError
from blixard.transport.paths.endpoint import PathEndpoint
from blixard.transport.paths.udp_port import SharedUdpPort, format_address, socket_address
from blixard.transport.relay.discovery.client import AddressDiscovery

INTERFACE_SECONDS = 10.0
DISCOVERY_SECONDS = 25.0
"""How often a relay is asked for the public address of this node's UDP port.

The interval is short so that the NAT keeps the port's mapping.
"""

_log = structlog.get_logger(__name__)


async def watch_own_addresses(paths: PathEndpoint, udp: SharedUdpPort) -> None:
    """Tell `paths` the local and public addresses of the port, until cancelled."""
    access = paths.relays.access
    async with asyncio.TaskGroup() as tasks:
        for url in access.urls if access.discovery_port else ():
            tasks.create_task(_watch_public_address(paths, udp, url))
        while True:
            paths.set_local_addresses(await in_thread(udp.local_addresses))
            await asyncio.sleep(INTERFACE_SECONDS)


async def _watch_public_address(paths: PathEndpoint, udp: SharedUdpPort, url: str) -> None:
    access, last_error = paths.relays.access, ""
    discovery = AddressDiscovery(url, udp.send_datagrams, ca_pem=access.ca_pem)
    udp.claims.append(discovery.receive)
    while True:
        relay_ip = await paths.relays.wait_connected(url)
        server = socket_address(format_address((relay_ip, access.discovery_port)), udp.family)
        try:
            if server is not None:
                paths.record_observed(url, format_address(await discovery.discover(server)))
            last_error = ""
        except BlixardError as error:
            if error.message != last_error:
                _log.info("a relay did not report the public address", relay=url, why=error.message)
            is_first_failure, last_error = not last_error, error.message
            if is_first_failure:
                continue
        await asyncio.sleep(DISCOVERY_SECONDS)
