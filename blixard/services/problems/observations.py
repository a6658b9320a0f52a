"""Collects what this node knows about itself beyond the replicated state."""

from __future__ import annotations

import asyncio
import socket
from contextlib import suppress
from functools import partial
from urllib.parse import urlsplit

from msgspec.structs import replace

from blixard.aiokit.abandonable import run_abandonable
from blixard.hypervisor.host.addresses import own_addresses
from blixard.model.errors import BlixardError
from blixard.model.requests import NodeObservations, TransportStatusReply, Usage
from blixard.model.transport import CircuitState, PathKind, PeerPath, TransportKind
from blixard.model.trash import TrashState
from blixard.reconcile.deletion.upkeep import list_entries
from blixard.services.base.node_context import NodeContext
from blixard.services.cluster.certificates import certificate_reply
from blixard.usage.history import HOST

RESOLVE_TIMEOUT_SECONDS = 1.0
RESOLVE_INTERVAL_SECONDS = 60.0
TRASH_ENTRIES_MAX = 100


class Observer:
    """Reads the observations from memory, so that a disk or a mount that hangs cannot block."""

    def __init__(self) -> None:
        self._hosted_relays: tuple[str, ...] = ()
        self._resolved_urls: frozenset[str] = frozenset()
        self._resolve_at = 0.0
        self._resolving = asyncio.Lock()

    async def observe(self, node_ctx: NodeContext, not_ready_reason: str) -> NodeObservations:
        """Return this node's current observations."""
        voters = node_ctx.state.voters()
        voter_names = {voter.name for voter in voters}
        await self._locate_relays(node_ctx, frozenset(url for v in voters for url in v.relays))
        transport = TransportStatusReply()
        with suppress(BlixardError):  # a node without listeners has no transports
            transport = node_ctx.cluster_ports.peers.transport_status()
        usage = node_ctx.usage.newest.get(HOST, Usage())
        trash = sorted(list_entries(node_ctx.gate), key=lambda e: e.state is not TrashState.REFUSED)
        observations = replace(
            node_ctx.host_observations(),
            not_ready_reason=not_ready_reason,
            relays=transport.relays,
            paths=tuple(
                _with_tcp_failure(path, transport)
                for path in transport.paths
                if path.node in voter_names
            ),
            hosted_relays=self._hosted_relays,
            trash=tuple(trash[:TRASH_ENTRIES_MAX]),
            state_digests=tuple(node_ctx.state_machine.digests),
            memory_used_bytes=usage.memory_used_bytes,
            memory_total_bytes=usage.memory_total_bytes,
            backup_key_errors={
                store: error for store, error in node_ctx.backups.key_errors.items() if error
            },
            damaged_stores=tuple(
                store
                for store, health in node_ctx.backups.health.items()
                if health.damaged_packs and store in node_ctx.backups.paths
            ),
            damaged_backups={
                store: len(health.damaged_backups)
                for store, health in node_ctx.backups.health.items()
                if health.damaged_backups
            },
        )
        with suppress(BlixardError):  # a node without a hypervisor has no domains
            strays = node_ctx.guest_ports().strays
            observations = replace(
                observations,
                misplaced_domains=tuple(strays.misplaced),
                misplaced_guests=tuple(uuid for uuid, is_on in strays.misplaced.items() if is_on),
                orphaned_disks=tuple(
                    f"{pool}/{uuid}" for pool, uuids in strays.orphans.items() for uuid in uuids
                ),
            )
        try:
            reply = certificate_reply(node_ctx.cluster_ports.certificates.current)
        except BlixardError:  # a node without listeners has no certificate
            return observations
        return replace(
            observations,
            certificate_expires_at_ms=reply.certificate.not_after_ms,
            ca_expires_at_ms=reply.ca.not_after_ms,
        )

    async def _locate_relays(self, node_ctx: NodeContext, urls: frozenset[str]) -> None:
        """Update `_hosted_relays` if that is due. If DNS is slow, the previous result stays."""
        member = node_ctx.state.members.get(node_ctx.node)
        async with self._resolving:
            now = asyncio.get_running_loop().time()
            if not (urls and member) or (urls == self._resolved_urls and now < self._resolve_at):
                return
            self._resolved_urls, self._resolve_at = urls, now + RESOLVE_INTERVAL_SECONDS
            with suppress(TimeoutError):
                async with asyncio.timeout(RESOLVE_TIMEOUT_SECONDS):
                    self._hosted_relays = await run_abandonable(
                        partial(_relays_on_this_host, urls, member.address),
                        undo=lambda _: None,
                        name="locate relays",
                    )


def _with_tcp_failure(path: PeerPath, transport: TransportStatusReply) -> PeerPath:
    """Complete `tcp_unreachable`, which the transport determines only while QUIC works."""
    if path.path is PathKind.NONE and any(
        (link.node, link.transport) == (path.node, TransportKind.GRPC)
        and link.state is not CircuitState.CLOSED
        for link in transport.links
    ):
        return replace(path, tcp_unreachable=True)
    return path


def _relays_on_this_host(urls: frozenset[str], advertised_address: str) -> tuple[str, ...]:
    """Return the URLs that resolve to an interface or to the advertised address. Blocking."""
    own = _resolve(f"//{advertised_address}") | own_addresses()
    return tuple(url for url in sorted(urls) if own & _resolve(url))


def _resolve(url: str) -> set[str]:
    try:
        return {str(info[4][0]) for info in socket.getaddrinfo(urlsplit(url).hostname, None)}
    except (OSError, ValueError):
        return set()
