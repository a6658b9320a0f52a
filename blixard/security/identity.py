"""Authenticates callers: turns the credentials from a transport into a ``Principal``.

The functions do no I/O, so the calling code looks up the token records in the cluster state.
"""

from __future__ import annotations

from typing import Literal

from msgspec import UNSET

from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.replicated.members import EnrolmentRecord
from blixard.model.replicated.records import TokenRecord
from blixard.security.caller_certificate import PresentedCertificate
from blixard.security.enrolment import PresentedEnrolment
from blixard.security.principal import Principal
from blixard.security.tokens import PresentedToken, matches


def from_unix_peer(uid: int | None, user_name: str = "") -> Principal:
    """Return the principal for a Unix socket peer, by its uid (SO_PEERCRED, unix(7)).

    Every user who can open the socket is an administrator. The socket's directory and mode admit
    only root and one group, so membership in that group grants the role.

    :param uid: None if the transport cannot determine the uid.
    :param user_name: the user name, if the transport looked it up. Otherwise the uid is used.
    """
    name = user_name or ("unknown" if uid is None else f"uid:{uid}")
    return Principal(kind="unix", name=name, role=Role.ADMIN)


def from_token(presented: PresentedToken, record: TokenRecord | None, *, now_ms: int) -> Principal:
    """Authenticate a caller by API token.

    :param record: the record with the token's ID, or None if there is none.
    :param now_ms: Unix time in milliseconds.
    :raises BlixardError: UNAUTHENTICATED for an unknown, revoked or expired token. Only a caller
        with the correct secret learns that the token is revoked or expired.
    """
    if record is None or not matches(record.secret_sha256, presented.secret):
        raise BlixardError(Code.UNAUTHENTICATED, "the token is unknown to this cluster")
    return _from_record("token", record, now_ms)


def from_certificate(
    presented: PresentedCertificate, record: TokenRecord | None, *, now_ms: int
) -> Principal:
    """Authenticate a caller by a client certificate, using the token that it represents.

    :param record: the record with the token's ID, or None if there is none.
    :raises BlixardError: UNAUTHENTICATED for an unknown, revoked or expired certificate.
    """
    if record is None or not presented.matches(record.secret_sha256):
        raise BlixardError(Code.UNAUTHENTICATED, "the certificate is unknown to this cluster")
    return _from_record("certificate", record, now_ms)


def from_ticket(record: TokenRecord | None, *, is_certificate: bool, now_ms: int) -> Principal:
    """Return the principal for a verified console ticket.

    :raises BlixardError: UNAUTHENTICATED if the ticket's token is unknown, revoked or expired.
    """
    if record is None:
        raise BlixardError(
            Code.UNAUTHENTICATED, "the console ticket's token is unknown to this cluster"
        )
    return _from_record("certificate" if is_certificate else "token", record, now_ms)


def _from_record(
    kind: Literal["token", "certificate"], record: TokenRecord, now_ms: int
) -> Principal:
    check_active(kind, record, now_ms)
    return _principal(kind, record)


def link_of(presented: PresentedToken, record: TokenRecord | None) -> TokenRecord:
    """Return the record of a browser's one-time sign-in link, if the link's code matches.

    This function does not check whether the link has already been used.

    :param record: the record with the code's ID, or None if there is none.
    :raises BlixardError: UNAUTHENTICATED.
    """
    if (
        record is None
        or record.session is UNSET
        or not matches(record.session.code_sha256, presented.secret)
    ):
        raise BlixardError(
            Code.UNAUTHENTICATED,
            "the sign-in link has expired or belongs to another cluster: run blixard ui for a new "
            "link",
            reason=Reason.SIGN_IN_LINK_INVALID,
        )
    return record


def of_session(record: TokenRecord) -> Principal:
    """Return the principal of a browser session, without authenticating anyone."""
    return _principal("token", record)


def of_record(record: TokenRecord) -> Principal:
    """Return the principal of a token, a certificate or a session, without authenticating it."""
    return _principal("token" if record.ca_sha256 is UNSET else "certificate", record)


def _principal(kind: Literal["token", "certificate"], record: TokenRecord) -> Principal:
    tenants = () if record.tenants is UNSET else record.tenants
    return Principal(
        kind=kind if record.session is UNSET else record.session.kind,
        name=record.name,
        role=record.role,
        tenants=tenants,
        token=record.id,
        delegated=record.delegated is True,
    )


def check_active(kind: str, record: TokenRecord, now_ms: int) -> None:
    """Raise UNAUTHENTICATED (a `BlixardError`) if the token is revoked or has expired."""
    if record.session is not UNSET:
        kind = "the session of"
    if record.revoked:
        raise BlixardError(Code.UNAUTHENTICATED, f"{kind} {record.name} has been revoked")
    if record.expires_at_ms and now_ms >= record.expires_at_ms:
        raise BlixardError(Code.UNAUTHENTICATED, f"{kind} {record.name} has expired")


def from_enrolment(
    presented: PresentedEnrolment, record: EnrolmentRecord | None, *, ca_sha256: str
) -> Principal:
    """Authenticate a joining host by enrolment token.

    This function does not check whether the token is still usable. A retry of the request that
    consumed the token must still succeed. Only the state machine can recognize such a retry, so it
    makes that check.

    :param record: the record with the token's ID, or None if there is none.
    :raises BlixardError: UNAUTHENTICATED if the token does not belong to this cluster.
    """
    if not presented.pins(ca_sha256):
        raise BlixardError(Code.UNAUTHENTICATED, "the enrolment token belongs to another cluster")
    if record is None or not matches(record.secret_sha256, presented.secret):
        raise BlixardError(Code.UNAUTHENTICATED, "the enrolment token is unknown to this cluster")
    return Principal(kind="enrolment", name=record.id, role=None)


def from_member(name: str) -> Principal:
    """Return the principal for another node that acts on its own behalf."""
    return Principal(kind="node", name=name, role=Role.ADMIN)


def local() -> Principal:
    """Return the principal for this daemon when it acts on its own behalf."""
    return Principal(kind="local", name="blixardd", role=Role.ADMIN)
