"""Connects the loop that measures this node's links to the host's sockets and settings."""

from __future__ import annotations

import ipaddress
from collections.abc import Awaitable, Callable, Collection, Mapping
from contextlib import suppress
from functools import partial

from blixard.aiokit.abandonable import run_abandonable
from blixard.config.settings import Settings
from blixard.daemon.host.channel_identity import advertised_host
from blixard.hypervisor.host.link_probes import LinkProber, ProbeResult

Probe = Callable[[Collection[str], Collection[str]], Awaitable[Mapping[str, ProbeResult]]]


def make_probe() -> Probe:
    """Return the function for `LinkPorts.probe`."""
    prober = LinkProber()

    async def probe(
        addresses: Collection[str], check_ports: Collection[str]
    ) -> Mapping[str, ProbeResult]:
        # A round can wait for DNS, which must not delay the daemon's shutdown.
        work = partial(prober.probe, addresses, check_ports)
        return await run_abandonable(work, undo=lambda _: None, name="link probes")

    return probe


async def measure_loss(address: str) -> int:
    """The function with which `AddressSelector` compares the addresses of a node."""
    work = partial(LinkProber().measure_loss, address)
    return await run_abandonable(work, undo=lambda _: None, name="loss probes")


async def passes_full_segment(address: str) -> bool:
    """The function for `LinkPorts.passes_full_segment`."""
    work = partial(LinkProber().passes_full_segment, address)
    return await run_abandonable(work, undo=lambda _: None, name="segment probe")


def dedicated_migration_address(settings: Settings) -> str:
    """Return the value for `NodeHealth.migration_address`, or '' without a migration network."""
    address = settings.migration.bind_address
    host = advertised_host(address)
    with suppress(ValueError):  # a host name
        if ipaddress.ip_address(host).is_loopback:
            return ""
    return address if host else ""
