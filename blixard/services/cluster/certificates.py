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
from blixard.services.base.context import Request
from blixard.services.cluster.members import check_here


async def get_member_certificate(
    ctx: Request, request: r.GetMemberCertificateRequest
) -> r.MemberCertificateReply:
    """Return the certificate that this node presents."""
    check_here(ctx.core, request.name)
    return described(ctx.core.cluster_ports.certificates.held)


async def renew_member_certificate(
    ctx: Request, request: r.RenewMemberCertificateRequest
) -> r.MemberCertificateReply:
    """Renew this node's certificate."""
    check_here(ctx.core, request.name)
    return described(await ctx.core.cluster_ports.certificates.renew())


def described(credentials: NodeCredentials) -> r.MemberCertificateReply:
    """Return the API view of a node's certificate and its CA, without private keys."""
    own = x509.load_pem_x509_certificate(credentials.cert_pem)
    ca = x509.load_pem_x509_certificate(credentials.ca_cert_pem)
    identity, due = identity_of(own), renewal_time(own, ca)
    return r.MemberCertificateReply(
        name=identity.name,
        id=identity.number,
        certificate=_certificate(own),
        renews_at_ms=0 if due is None else _ms(due),
        ca=_certificate(ca),
        has_ca_key=credentials.signs,
        peer_id=certified_id(own),
    )


def _certificate(certificate: x509.Certificate) -> Certificate:
    return Certificate(
        serial=f"{certificate.serial_number:x}",
        sha256=certificate.fingerprint(hashes.SHA256()).hex(),
        names=tuple(str(name.value) for name in names_of(certificate)),
        not_before_ms=_ms(certificate.not_valid_before_utc),
        not_after_ms=_ms(certificate.not_valid_after_utc),
    )


def _ms(moment: datetime) -> int:
    return int(moment.timestamp()) * 1000
