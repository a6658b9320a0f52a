"""Who is at the other end of a lane: each side proves it by its node's certificate.

What a certificate says of its node is compared as text, so that the process that serves lanes
needs to parse none.
"""

from __future__ import annotations

import ssl
from typing import Any

import msgspec

from blixard.security.tls import load_pems

IMAGES = "blixard/image-lane/1"
TUNNELS = "blixard/tunnel/1"
"""What lanes are for, as ALPN has it. Version 0.10.0 offers ``blixard/image-lane/2`` before
IMAGES and leaves TLS if that is chosen, so that name must never be used again."""


class Peer(msgspec.Struct, frozen=True, kw_only=True):
    """A member of the cluster, as ``security.node_identity`` has it.

    :param uri: what its certificate says of it.
    :param host: the host name of that member alone, which its certificate has too.
    """

    name: str
    uri: str
    host: str


class Credentials(msgspec.Struct, frozen=True, kw_only=True):
    """This node's own, in PEM: certificate with chain, its key, and the cluster's CA."""

    chain: bytes
    key: bytes
    ca: bytes

    def __repr__(self) -> str:
        return "Credentials()"


class Contexts:
    """The TLS of both sides, with this node's certificate.

    :param purpose: IMAGES or TUNNELS.
    """

    def __init__(self, credentials: Credentials, purpose: str = IMAGES) -> None:
        self.server = _context(ssl.PROTOCOL_TLS_SERVER, credentials, purpose)
        self.server.verify_mode = ssl.CERT_REQUIRED
        # Each lane needs a ticket of its own, so none is ever resumed.
        self.server.num_tickets = 0
        self.client = _context(ssl.PROTOCOL_TLS_CLIENT, credentials, purpose)


def uri_of(connection: ssl.SSLSocket) -> str:
    """What the verified certificate of the other side says of its node; '' where it is no node's.

    A node has exactly one URI.
    """
    certificate: Any = connection.getpeercert() or {}
    uris = [value for kind, value in certificate.get("subjectAltName", ()) if kind == "URI"]
    return str(uris[0]) if len(uris) == 1 else ""


def _context(protocol: int, credentials: Credentials, purpose: str) -> ssl.SSLContext:
    context = ssl.SSLContext(protocol)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.set_alpn_protocols([purpose])
    context.load_verify_locations(cadata=credentials.ca.decode())
    load_pems(context, credentials.chain, credentials.key)
    return context
