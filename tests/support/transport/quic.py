"""Calls a daemon subprocess over QUIC."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from datetime import UTC, datetime
from pathlib import Path

from blixard.security import authority
from blixard.security.certificates import certificate_pem, key_pem, new_key, new_node_certificate
from blixard.security.node_identity import NodeIdentity, identity_from_pem
from blixard.security.pki import NodeCredentials
from blixard.transport.quic.call_client import QuicClient
from blixard.transport.quic.connections import ConnectionPool
from blixard.transport.quic.engine import QuicEngine
from blixard.transport.quic.ports import PeerAddress
from tests.support.programs.daemon import DaemonProcess


def identity(daemon: DaemonProcess) -> NodeIdentity:
    """Return the node identity in a daemon's certificate."""
    pem = (daemon.data_dir / "pki" / "node.pem").read_bytes()
    return identity_from_pem(pem[pem.index(b"-----BEGIN CERTIFICATE") :])


def credentials(daemon: DaemonProcess, node_identity: NodeIdentity) -> NodeCredentials:
    """Issue a certificate for `node_identity` from the daemon's CA. The daemon must have the CA
    key.
    """
    now = datetime.now(UTC)
    ca = authority.load(daemon.data_dir / "pki", cluster_id=node_identity.cluster_id, now=now)
    assert ca.key is not None
    key = new_key()
    certificate = new_node_certificate(
        key.public_key(), ca.certificate, ca.key, identity=node_identity, names=(), now=now
    )
    return NodeCredentials(
        ca_cert_pem=certificate_pem(ca.certificate),
        cert_pem=certificate_pem(certificate),
        key_pem=key_pem(key),
        ca_fingerprint=ca.sha256,
        not_after=certificate.not_valid_after_utc,
        node_file=Path("unused"),
    )


@asynccontextmanager
async def quic_client(
    daemon: DaemonProcess, node_identity: NodeIdentity | None = None, *, token: str = ""
) -> AsyncIterator[QuicClient]:
    """Yield a client with a certificate for `node_identity`, by default for the daemon itself."""
    server = identity(daemon)
    engine = QuicEngine(credentials(daemon, node_identity or server))
    host, _, port = daemon.ready["quic"].rpartition(":")
    connections = ConnectionPool(engine, PeerAddress(host, int(port)), server_name=server.host)
    try:
        yield QuicClient(connections, token=token, incarnation=1)
    finally:
        await engine.close()
