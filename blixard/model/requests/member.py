"""Requests and replies of MemberService."""

from __future__ import annotations

from blixard.model.base import Value
from blixard.model.cluster import Certificate, Enrolment, Member
from blixard.model.member import MemberRole
from blixard.model.transport import (
    RaftTransport,
    ServiceGroup,
    TransportLink,
    TransportMode,
    TransportUse,
)


class ListMembersRequest(Value, frozen=True):
    pass


class ListMembersReply(Value, frozen=True):
    """As the node that answers sees it; `leader` is empty while it knows of none."""

    members: tuple[Member, ...] = ()
    leader: str = ""
    level: int = 0


class SetMemberRoleRequest(Value, frozen=True):
    name: str = ""
    role: MemberRole | None = None


class RemoveMemberRequest(Value, frozen=True):
    """`data_lost` gives up the VMs, volumes and images that only this member has."""

    name: str = ""
    data_lost: bool = False


class TransferLeadershipRequest(Value, frozen=True):
    name: str = ""


class MemberReply(Value, frozen=True):
    """The member as it is now; without one when it was removed."""

    member: Member | None = None
    warnings: tuple[str, ...] = ()


class CreateEnrolmentRequest(Value, frozen=True):
    """The caller draws `id` and the secret and sends the secret's SHA-256 (hex) alone.

    Left out, `uses` is 1, `ttl_seconds` an hour, and `role` that of a voter for one use, or of an
    agent where there are voters enough, else that of an agent.
    """

    id: str = ""
    secret_sha256: str = ""
    role: MemberRole | None = None
    uses: int = 0
    ttl_seconds: int = 0


class ListEnrolmentsRequest(Value, frozen=True):
    pass


class ListEnrolmentsReply(Value, frozen=True):
    enrolments: tuple[Enrolment, ...] = ()


class RevokeEnrolmentRequest(Value, frozen=True):
    id: str = ""


class EnrolmentReply(Value, frozen=True):
    enrolment: Enrolment | None = None


class BackupStateRequest(Value, frozen=True):
    pass


class BackupPart(Value, frozen=True):
    """A piece of the backup; the pieces one after another are the file."""

    data: bytes = b""


class GetMemberCertificateRequest(Value, frozen=True):
    """`name` is a member's; empty: of the node that is asked."""

    name: str = ""


class RenewMemberCertificateRequest(Value, frozen=True):
    """As GetMemberCertificateRequest."""

    name: str = ""


class MemberCertificateReply(Value, frozen=True):
    """What a member shows. `renews_at_ms` 0: not by itself any more, because the CA's life ends.

    `has_ca_key` says whether the member can issue certificates, as voters can. `peer_id` is the
    Ed25519 public key, in hex, that the certificate is bound to; empty where it has none yet.
    """

    name: str = ""
    id: int = 0
    certificate: Certificate = Certificate()
    renews_at_ms: int = 0
    ca: Certificate = Certificate()
    has_ca_key: bool = False
    peer_id: str = ""


class GetTransportStatusRequest(Value, frozen=True):
    """As GetMemberCertificateRequest."""

    name: str = ""


class TransportStatusReply(Value, frozen=True):
    """How a member calls the others: by which settings, over what, and with what success."""

    name: str = ""
    mode: TransportMode = TransportMode.GRPC
    prefer_iroh_for: tuple[ServiceGroup, ...] = ()
    raft_transport: RaftTransport = RaftTransport.ALWAYS_GRPC
    fallback_to_grpc: bool = False
    links: tuple[TransportLink, ...] = ()
    uses: tuple[TransportUse, ...] = ()


class LocateMemberRequest(Value, frozen=True):
    """`address` is where the other members reach that one now, ``HOST:PORT``."""

    name: str = ""
    address: str = ""


class LocateMemberReply(Value, frozen=True):
    """`error` says why the member does not answer there yet; empty where it does."""

    error: str = ""
