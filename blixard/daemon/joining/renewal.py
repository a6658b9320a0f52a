"""Renews a certificate that the other nodes no longer accept, with an enrolment token."""

from __future__ import annotations

import os
from datetime import UTC, datetime
from functools import partial
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives.hashes import SHA256
from msgspec.structs import replace

from blixard.aiokit.blocking import in_thread
from blixard.client.caller import Caller
from blixard.client.retry import RetryPolicy
from blixard.config.settings import Settings
from blixard.daemon.cluster.timekeeping import unix_ms
from blixard.daemon.host import facts as host
from blixard.daemon.host.member_address import member_address
from blixard.model.errors import BlixardError, Code
from blixard.model.requests import JoinClusterReply, JoinClusterRequest
from blixard.model.syntax import request_id as ids
from blixard.schema.methods import method
from blixard.security import authority, pki
from blixard.security.certificate_request import new_request
from blixard.security.certificates import new_key
from blixard.security.enrolment import PresentedEnrolment
from blixard.security.node_identity import NodeIdentity
from blixard.security.peer_id import ensure_peer_key
from blixard.transport.endpoint import Endpoint

_TIMEOUT_SECONDS = 60.0


class Renewal:
    """One request, which can be sent to several members. The constructor blocks.

    :raises BlixardError: FAILED_PRECONDITION if the token is not from this node's cluster.
    """

    def __init__(self, settings: Settings, token: PresentedEnrolment) -> None:
        self._directory, self._key = Path(settings.node.data_dir, "pki"), new_key()
        _check_cluster(self._directory / authority.CERTIFICATE, token)
        signing_request = new_request(
            self._key,
            name=settings.node.name,
            names=(*host.host_names(), *settings.tls.extra_names),
            peer_key=ensure_peer_key(self._directory),
        )
        self._request_id = ids.new(unix_ms(), os.urandom(ids.RANDOM_BYTES))
        self._request = JoinClusterRequest(
            name=settings.node.name,
            address=member_address(settings.cluster),
            certificate_request=signing_request.decode(),
            renew=True,
        )

    async def complete_via(self, transport: Endpoint) -> NodeIdentity:
        """Send the request, and store the certificate."""
        caller = Caller(transport, RetryPolicy(attempts=3))
        try:
            reply = await caller.unary(
                method("ClusterService", "JoinCluster"),
                replace(self._request, now_ms=unix_ms()),
                request_id=self._request_id,
                timeout_seconds=_TIMEOUT_SECONDS,
            )
        finally:
            await caller.close()
        assert isinstance(reply, JoinClusterReply)
        identity = NodeIdentity(
            cluster_id=reply.cluster_id, name=self._request.name, number=reply.id
        )
        install = partial(
            pki.install_certificate,
            self._directory,
            self._key,
            reply.certificate.encode(),
            ca_key=b"",
            identity=identity,
            now=datetime.now(UTC),
        )
        await in_thread(install)
        return identity


def _check_cluster(ca_file: Path, token: PresentedEnrolment) -> None:
    try:
        ca = x509.load_pem_x509_certificate(ca_file.read_bytes())
    except (OSError, ValueError) as error:
        why = f"cannot read {ca_file}: {error}. Run the command as root on the expired node"
        raise BlixardError(Code.FAILED_PRECONDITION, why) from error
    if not token.pins(ca.fingerprint(SHA256()).hex()):
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"the token does not match {ca_file}: create the token in this node's cluster. If the "
            "CA has been replaced, first copy that file from a voter",
        )
