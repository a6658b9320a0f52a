"""Renews the certificate of a node that lacks the CA key, by asking a Raft voter that has it."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from datetime import UTC, datetime
from functools import partial
from pathlib import Path

from blixard.aiokit.blocking import in_thread
from blixard.model.requests import RenewCertificateReply, RenewCertificateRequest
from blixard.security import pki
from blixard.security.certificate_request import new_request
from blixard.security.certificates import new_key
from blixard.security.issuing import decrypt_secrets
from blixard.security.node_identity import NodeIdentity
from blixard.security.peer_id import ensure_peer_key
from blixard.security.pki import NodeCredentials

RenewCall = Callable[[RenewCertificateRequest], Awaitable[RenewCertificateReply]]
"""Calls ClusterService/RenewCertificate on a voter.

This node authenticates with its current certificate, which must still be valid.
"""


async def renew_via_voter(
    directory: Path, *, identity: NodeIdentity, names: Sequence[str], call_voter: RenewCall
) -> NodeCredentials:
    """Replace this node's key and certificate with a new key and a certificate from a voter.

    If this node has become a voter, the reply also contains the CA key, which is stored too.

    :param directory: the node's certificate directory.
    :raises BlixardError: the voter's error, or if the new certificate cannot be installed.
    """
    key, peer_key = new_key(), await in_thread(partial(ensure_peer_key, directory))
    request = new_request(key, name=identity.name, names=names, peer_key=peer_key)
    reply = await call_voter(RenewCertificateRequest(certificate_request=request.decode()))
    secrets = decrypt_secrets(reply.secrets, key, identity)
    return await in_thread(
        partial(
            pki.install_certificate,
            directory,
            key,
            reply.certificate.encode(),
            ca_key=secrets.ca_key,
            identity=identity,
            now=datetime.now(UTC),
        )
    )
