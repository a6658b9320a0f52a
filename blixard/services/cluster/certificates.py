"""Implements the methods that show and renew a node's certificate. They run on that node."""

from __future__ import annotations

from datetime import datetime

from cryptography import x509
from cryptography.hazmat.primitives import hashes

from blixard.model import requests as r
from blixard.model.cluster import Certificate
from blixard.security.node_identity import identity_of, names_of
from blixard.security.peer_id import certified_id
from blixard.security.pki import NodeCredentials, renewal_time
from blixard.services.base.context import CallContext
from blixard.services.cluster.members import check_local_node


async def get_member_certificate(
    ctx: CallContext, request: r.GetMemberCertificateRequest
) -> r.MemberCertificateReply:
    """Return the certificate that this node presents."""
    check_local_node(ctx.node_ctx, request.name)
    return certificate_reply(ctx.node_ctx.cluster_ports.certificates.current)


async def renew_member_certificate(
    ctx: CallContext, request: r.RenewMemberCertificateRequest
) -> r.MemberCertificateReply:
    """Renew this node's certificate."""
    check_local_node(ctx.node_ctx, request.name)
    return certificate_reply(await ctx.node_ctx.cluster_ports.certificates.renew())


def certificate_reply(credentials: NodeCredentials) -> r.MemberCertificateReply:
    """Return the API view of a node's certificate and its CA, without private keys."""
    certificate = x509.load_pem_x509_certificate(credentials.cert_pem)
    ca = x509.load_pem_x509_certificate(credentials.ca_cert_pem)
    identity, renews_at = identity_of(certificate), renewal_time(certificate, ca)
    return r.MemberCertificateReply(
        name=identity.name,
        id=identity.number,
        certificate=_certificate_view(certificate),
        renews_at_ms=0 if renews_at is None else _unix_ms(renews_at),
        ca=_certificate_view(ca),
        has_ca_key=credentials.has_ca_key,
        peer_id=certified_id(certificate),
    )


def _certificate_view(certificate: x509.Certificate) -> Certificate:
    return Certificate(
        serial=f"{certificate.serial_number:x}",
        sha256=certificate.fingerprint(hashes.SHA256()).hex(),
        names=tuple(str(name.value) for name in names_of(certificate)),
        not_before_ms=_unix_ms(certificate.not_valid_before_utc),
        not_after_ms=_unix_ms(certificate.not_valid_after_utc),
    )


def _unix_ms(moment: datetime) -> int:
    return int(moment.timestamp()) * 1000
