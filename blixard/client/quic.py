"""Provides the QUIC transport for clients that are not nodes.

The client needs a certificate from the cluster's CA, which `blixard cert create` issues. The
certificate identifies the caller, unless a token is also given.
"""

from __future__ import annotations

from pathlib import Path

from cryptography import x509

from blixard.client.address import Address, Credentials, read_ca
from blixard.model.errors import invalid
from blixard.security.pki import NodeCredentials
from blixard.transport.quic.call_client import QuicClient
from blixard.transport.quic.connections import ConnectionPool
from blixard.transport.quic.engine import QuicEngine
from blixard.transport.quic.ports import PeerAddress


class QuicCaller(QuicClient):
    """A QUIC transport with its own QUIC engine, which is closed with the transport.

    :raises BlixardError: INVALID_ARGUMENT if the CA file or the certificate file is unusable.
    """

    def __init__(self, address: Address, credentials: Credentials) -> None:
        self._engine = QuicEngine(_client_credentials(credentials))
        peer = PeerAddress(address.host, address.port)
        super().__init__(
            ConnectionPool(self._engine, peer, server_name=address.host),
            token=credentials.token,
            caller=credentials.caller,
        )

    async def close(self) -> None:
        """Close the connections and the QUIC engine."""
        await super().close()
        await self._engine.close()


def _client_credentials(credentials: Credentials) -> NodeCredentials:
    if not credentials.cert_file:
        raise invalid(
            "cert_file",
            "quic:// requires a client certificate: create one with blixard cert create",
        )
    ca = read_ca(credentials)  # also validates the client certificate's file
    pem = Path(credentials.cert_file).read_bytes()
    return NodeCredentials(
        ca_cert_pem=ca,
        cert_pem=pem,
        key_pem=pem,
        ca_fingerprint="",
        not_after=x509.load_pem_x509_certificate(pem).not_valid_after_utc,
        node_file=Path(credentials.cert_file),
        has_ca_key=False,
    )
