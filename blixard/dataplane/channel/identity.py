"""Authenticates both ends of a data channel by their node certificates.

A data channel is a direct TLS connection between two nodes for bulk data. A node's certificate
contains a URI that identifies the node. That URI is compared as text, so the process that serves
data channels does not need to parse certificates.
"""

from __future__ import annotations

import ssl
from typing import Any

import msgspec

from blixard.security.tls import load_pems

IMAGE_ALPN = "blixard/image-lane/1"
TUNNEL_ALPN = "blixard/tunnel/1"
"""The ALPN names of the data channel protocols."""


class Peer(msgspec.Struct, frozen=True, kw_only=True):
    """The identity of a cluster node, as defined by `blixard.security.node_identity`.

    :param uri: the node URI in the node's certificate.
    :param host: the host name that is unique to the node, also listed in its certificate.
    """

    name: str
    uri: str
    host: str


class Credentials(msgspec.Struct, frozen=True, kw_only=True):
    """This node's certificate chain and private key, and the cluster's CA, all in PEM format."""

    chain: bytes
    key: bytes
    ca: bytes

    def __repr__(self) -> str:
        return "Credentials()"


class TlsContexts:
    """The client and server TLS contexts, both presenting this node's certificate.

    :param alpn: `IMAGE_ALPN` or `TUNNEL_ALPN`.
    """

    def __init__(self, credentials: Credentials, alpn: str = IMAGE_ALPN) -> None:
        self.server = _context(ssl.PROTOCOL_TLS_SERVER, credentials, alpn)
        self.server.verify_mode = ssl.CERT_REQUIRED
        # Send no TLS session tickets. Sessions are never resumed, because each data channel is
        # authorized separately, with a one-time credential.
        self.server.num_tickets = 0
        self.client = _context(ssl.PROTOCOL_TLS_CLIENT, credentials, alpn)


def peer_uri(connection: ssl.SSLSocket | ssl.SSLObject) -> str:
    """Return the node URI in the peer's verified certificate, or '' if the peer is not a node.

    A node certificate has exactly one URI.
    """
    certificate: Any = connection.getpeercert() or {}
    uris = [value for kind, value in certificate.get("subjectAltName", ()) if kind == "URI"]
    return str(uris[0]) if len(uris) == 1 else ""


def _context(protocol: int, credentials: Credentials, alpn: str) -> ssl.SSLContext:
    context = ssl.SSLContext(protocol)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.set_alpn_protocols([alpn])
    context.load_verify_locations(cadata=credentials.ca.decode())
    load_pems(context, credentials.chain, credentials.key)
    return context
