"""From what a wire knows about its caller to a ``Principal``. Pure: look-ups happen outside."""

from __future__ import annotations

from typing import Literal

from msgspec import UNSET

from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code
from blixard.model.member import EnrolmentRecord
from blixard.model.record import TokenRecord
from blixard.security.caller_certificate import PresentedCertificate
from blixard.security.enrolment import PresentedEnrolment
from blixard.security.principal import Principal
from blixard.security.tokens import PresentedToken, matches


def from_unix_peer(uid: int | None, user_name: str = "") -> Principal:
    """The caller on a Unix socket, by the uid that the kernel reports (SO_PEERCRED, unix(7)).

    Whoever may open the socket is an administrator: its directory and its mode let in root and
    the members of one group, and that membership is the grant.

    :param uid: None where the wire cannot see it.
    :param user_name: the user's name where the wire looked it up; else the uid stands in.
    """
    name = user_name or ("unknown" if uid is None else f"uid:{uid}")
    return Principal(kind="unix", name=name, role=Role.ADMIN)


def from_token(presented: PresentedToken, record: TokenRecord | None, *, now_ms: int) -> Principal:
    """The caller that presented a token.

    :param record: the record with the token's id, None when there is none.
    :param now_ms: Unix time in milliseconds.
    :raises BlixardError: UNAUTHENTICATED for an unknown, revoked or expired token. Only who has
        the secret learns which of the last two it is.
    """
    if record is None or not matches(record.secret_sha256, presented.secret):
        raise BlixardError(Code.UNAUTHENTICATED, "the token is unknown here")
    return _of_record("token", record, now_ms)


def from_certificate(
    presented: PresentedCertificate, record: TokenRecord | None, *, now_ms: int
) -> Principal:
    """The caller that showed a certificate of the cluster's CA, by the token that it stands for.

    :param record: as in `from_token`.
    :raises BlixardError: as `from_token`.
    """
    if record is None or not presented.matches(record.secret_sha256):
        raise BlixardError(Code.UNAUTHENTICATED, "the certificate is unknown here")
    return _of_record("certificate", record, now_ms)


def from_ticket(record: TokenRecord | None, *, now_ms: int) -> Principal:
    """The caller that showed a good ticket, by the token that it stands for. As `from_token`."""
    if record is None:
        raise BlixardError(Code.UNAUTHENTICATED, "the ticket's token is unknown here")
    return _of_record("token", record, now_ms)


def _of_record(
    kind: Literal["token", "certificate"], record: TokenRecord, now_ms: int
) -> Principal:
    check_good(kind, record, now_ms)
    tenants = () if record.tenants is UNSET else record.tenants
    return Principal(
        kind=kind,
        name=record.name,
        role=record.role,
        tenants=tenants,
        token=record.id,
        delegated=record.delegated is True,
    )


def check_good(kind: str, record: TokenRecord, now_ms: int) -> None:
    """:raises BlixardError: UNAUTHENTICATED where the token is revoked or has expired."""
    if record.revoked:
        raise BlixardError(Code.UNAUTHENTICATED, f"{kind} {record.name} has been revoked")
    if record.expires_at_ms and now_ms >= record.expires_at_ms:
        raise BlixardError(Code.UNAUTHENTICATED, f"{kind} {record.name} has expired")


def from_enrolment(
    presented: PresentedEnrolment, record: EnrolmentRecord | None, *, ca_sha256: str
) -> Principal:
    """The host that presented an enrolment token. Whether the token is still good is for the state
    to say, which knows a repeated request: that one used it up itself.

    :param record: the record with the token's id, None when there is none.
    :raises BlixardError: UNAUTHENTICATED for one that is not this cluster's.
    """
    if not presented.pins(ca_sha256):
        raise BlixardError(Code.UNAUTHENTICATED, "the enrolment token is another cluster's")
    if record is None or not matches(record.secret_sha256, presented.secret):
        raise BlixardError(Code.UNAUTHENTICATED, "the enrolment token is unknown here")
    return Principal(kind="enrolment", name=record.id, role=None)


def from_member(name: str) -> Principal:
    """Another member, for what it does of its own accord."""
    return Principal(kind="node", name=name, role=Role.ADMIN)


def local(name: str = "blixardd") -> Principal:
    """The daemon itself, for what it does of its own accord."""
    return Principal(kind="local", name=name, role=Role.ADMIN)
