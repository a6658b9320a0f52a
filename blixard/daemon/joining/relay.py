"""Connects a joining host to its relays, and to the member that the enrolment token names.

A relay is a server that forwards packets between nodes behind NAT.
"""

from __future__ import annotations

import asyncio
import hashlib
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import NoReturn

from blixard.model.errors import BlixardError, Code
from blixard.model.transport import PathKind
from blixard.observability.path_metrics import PathMetrics
from blixard.security.certificates import certificate_pem, key_pem, new_ca, new_key
from blixard.security.enrolment import PresentedEnrolment
from blixard.security.peer_id import PeerKey, host_of
from blixard.security.pki import NodeCredentials
from blixard.transport.endpoint import Endpoint
from blixard.transport.paths.endpoint import Contact, PathEndpoint
from blixard.transport.paths.engine import PathEngine, virtual_address
from blixard.transport.paths.packets import CaRequest
from blixard.transport.paths.relays import RelayAccess
from blixard.transport.paths.selection import Route
from blixard.transport.quic.call_client import QuicClient
from blixard.transport.quic.connections import ConnectionPool
from blixard.transport.quic.ports import Connection

TIMEOUT_SECONDS = 10.0
_RESEND_SECONDS = 0.5


class JoinRelays:
    """The relay connections of a joining host. Connecting starts at once, in the background."""

    def __init__(self, access: RelayAccess, key: PeerKey, presented: PresentedEnrolment) -> None:
        self._presented = presented
        self._paths = PathEndpoint(key, access, None, metrics=PathMetrics())
        self._paths.set_contacts({})

    @property
    def is_reachable(self) -> bool:
        """Whether members can reach this host through one of the host's relays."""
        return self._paths.relays.is_reachable

    async def becomes_reachable(self) -> bool:
        """Return `is_reachable`, after waiting a limited time for a relay to connect."""
        with suppress(TimeoutError):
            await asyncio.wait_for(self._paths.relays.wait_reachable(), TIMEOUT_SECONDS)
        return self.is_reachable

    @asynccontextmanager
    async def member_endpoint(self, token: str) -> AsyncIterator[Endpoint]:
        """Yield a client for the member that the enrolment token names.

        The token contains the hash of the cluster's CA certificate (the pin). The token is sent
        only to a server whose certificate comes from that CA.

        :raises BlixardError: UNAVAILABLE if the member does not answer; UNAUTHENTICATED if the
            member does not have the pinned CA.
        """
        peer_id = self._presented.peer_id
        contact = Contact(name="the token's member", relays=self._presented.relays)
        self._paths.set_contacts({peer_id: contact})
        engine = PathEngine(_self_signed_credentials(await self._fetch_ca()), self._paths)
        engine.serve(self._paths.open_socket, alpns=(), accept=_refuse)
        connections = ConnectionPool(
            engine, virtual_address(peer_id), server_name=host_of(peer_id), target=contact.name
        )
        try:
            yield QuicClient(connections, token=token)
        finally:
            await engine.close()

    async def close(self) -> None:
        """Disconnect from the relays."""
        await self._paths.close()

    async def _fetch_ca(self) -> bytes:
        """Return the cluster's CA certificate (PEM), checked against the token's pin."""
        certificate = await self._request_ca()
        if not self._presented.pins(hashlib.sha256(certificate).hexdigest()):
            raise BlixardError(
                Code.UNAUTHENTICATED,
                "the node that the token names no longer belongs to the token's cluster: the "
                "token was not sent",
            )
        return ssl.DER_cert_to_PEM_cert(certificate).encode()

    async def _request_ca(self) -> bytes:
        peer = self._paths.peers.get(self._presented.peer_id)
        if peer is None:
            raise BlixardError(
                Code.UNAUTHENTICATED,
                "the peer ID in the token is invalid, or is this host's own: create a new token",
            )
        for _ in range(round(TIMEOUT_SECONDS / _RESEND_SECONDS)):
            if (path := peer.status()).path is PathKind.RELAY:
                peer.send_control(CaRequest(), Route(path.path, path.address))
            with suppress(TimeoutError):
                return await asyncio.wait_for(self._paths.ca_replies.get(), _RESEND_SECONDS)
        problems = "; ".join(
            f"{relay.url}: {relay.error or 'the member does not answer there'}"
            for relay in self._paths.relays.status()
        )
        raise BlixardError(Code.UNAVAILABLE, f"{problems} (this host is {self._paths.peer_id})")


def _self_signed_credentials(ca_pem: bytes) -> NodeCredentials:
    """Return self-signed credentials that trust the cluster's CA.

    The member's QUIC listener requires a client certificate, and the CA has not certified this host
    yet.
    """
    key = new_key()
    certificate = new_ca(key, cluster_id="joining", now=datetime.now(UTC))
    return NodeCredentials(
        ca_cert_pem=ca_pem,
        cert_pem=certificate_pem(certificate),
        key_pem=key_pem(key),
        ca_fingerprint="",
        not_after=certificate.not_valid_after_utc,
        node_file=Path(),
    )


def _refuse(_: Connection) -> NoReturn:
    raise BlixardError(Code.UNAVAILABLE, "this host is still joining")
