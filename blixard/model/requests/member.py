"""Requests and replies of MemberService."""

from __future__ import annotations

from msgspec import field

from blixard.model.base import Value
from blixard.model.cluster import Certificate, Enrolment, Member
from blixard.model.replicated.members import MemberRole
from blixard.model.requests.cluster import MemberAddress
from blixard.model.transport import (
    PeerPath,
    RaftTransport,
    RelayConnection,
    ServiceGroup,
    TransportLink,
    TransportMode,
    TransportUse,
)


class ListMembersRequest(Value, frozen=True):
    pass


class ListMembersReply(Value, frozen=True):
    """The responding node's view of the members. `leader` is empty if it knows no leader."""

    members: tuple[Member, ...] = ()
    leader: str = ""
    level: int = 0


class SetMemberRoleRequest(Value, frozen=True):
    """`dry_run` runs the checks and returns the warnings, but changes nothing."""

    name: str = ""
    role: MemberRole | None = None
    dry_run: bool = False


class RemoveMemberRequest(Value, frozen=True):
    """`data_lost` accepts the loss of the VMs, volumes and images that only this member has.

    `dry_run` returns the reply of the removal, but changes nothing.
    """

    name: str = ""
    data_lost: bool = False
    dry_run: bool = False


class ResyncStateRequest(Value, frozen=True):
    """Replaces the state on the node `name` with the state on the node `source`."""

    name: str = ""
    source: str = ""


class ResyncStateReply(Value, frozen=True):
    """`old_state_file` is the path of a backup of the replaced state, on that node."""

    old_state_file: str = ""


class ReadStateRequest(Value, frozen=True):
    """Reads a backup of the state at a recent log `index`, from the byte `offset` on."""

    index: int = 0
    offset: int = 0


class TransferLeadershipRequest(Value, frozen=True):
    name: str = ""


class MemberReply(Value, frozen=True):
    """The member after the change; None if it was removed.

    `deleted_vms` and `deleted_volumes` name the records that a removal has deleted.
    """

    member: Member | None = None
    warnings: tuple[str, ...] = ()
    deleted_vms: tuple[str, ...] = ()
    deleted_volumes: tuple[str, ...] = ()


class CreateEnrolmentRequest(Value, frozen=True):
    """Creates an enrolment token, with which hosts join the cluster.

    The caller generates `id` and the secret, and sends only the secret's SHA-256 (hex). `uses`
    defaults to 1, and `ttl_seconds` to one hour. For a single-use token, `role` defaults to voter,
    or to agent if the cluster has enough voters. For other tokens it defaults to agent.

    With `replaces`, the token admits one host in the place of that member, which must not answer.
    The caller thereby confirms that the member's former installation will never run again.
    """

    id: str = ""
    secret_sha256: str = ""
    role: MemberRole | None = None
    uses: int = 0
    ttl_seconds: int = 0
    replaces: str = ""


class ListEnrolmentsRequest(Value, frozen=True):
    pass


class ListEnrolmentsReply(Value, frozen=True):
    enrolments: tuple[Enrolment, ...] = ()


class RevokeEnrolmentRequest(Value, frozen=True):
    id: str = ""


class EnrolmentReply(Value, frozen=True):
    """`relay_member` is a member through whose relay a host can join; None if there is none."""

    enrolment: Enrolment | None = None
    relay_member: MemberAddress | None = None


class BackupStateRequest(Value, frozen=True):
    pass


class BackupPart(Value, frozen=True):
    """One part of the state backup. Concatenated in order, the parts form the backup file."""

    data: bytes = b""


class GetMemberCertificateRequest(Value, frozen=True):
    """`name` is a member's name; empty means the node that receives the request."""

    name: str = ""


class RenewMemberCertificateRequest(Value, frozen=True):
    """`name` is a member's name; empty means the node that receives the request."""

    name: str = ""


class MemberCertificateReply(Value, frozen=True):
    """A member's certificate.

    `renews_at_ms` is 0 if the certificate is valid until the CA expires. Such a certificate is not
    renewed automatically. `has_ca_key` is whether the member has the key to issue certificates.
    Voters have that key. `peer_id` is the Ed25519 public key (hex) that the certificate is bound
    to; empty if there is none yet.
    """

    name: str = ""
    id: int = 0
    certificate: Certificate = Certificate()
    renews_at_ms: int = 0
    ca: Certificate = Certificate()
    has_ca_key: bool = False
    peer_id: str = ""


class GetTransportStatusRequest(Value, frozen=True):
    """`name` is a member's name; empty means the node that receives the request."""

    name: str = ""


class TransportStatusReply(Value, frozen=True):
    """A member's transport settings, link states, call statistics, relays and paths.

    `standby_addresses_in_use` has the nodes that the member currently reaches at a standby address.
    """

    name: str = ""
    mode: TransportMode = TransportMode.GRPC
    prefer_iroh_for: tuple[ServiceGroup, ...] = ()
    raft_transport: RaftTransport = RaftTransport.ALWAYS_GRPC
    fallback_to_grpc: bool = False
    links: tuple[TransportLink, ...] = ()
    uses: tuple[TransportUse, ...] = ()
    peer_id: str = ""
    relays: tuple[RelayConnection, ...] = ()
    paths: tuple[PeerPath, ...] = ()
    standby_addresses_in_use: dict[str, str] = {}


class LocateMemberRequest(Value, frozen=True):
    """`address` is the ``HOST:PORT`` at which other members now reach the named member."""

    name: str = ""
    address: str = ""


class LocateMemberReply(Value, frozen=True):
    """`error` explains why the member is not reachable at the new address; empty if it is."""

    error: str = ""


class GetPowerProgressRequest(Value, frozen=True):
    """Asks a node how far it has started its guests after a boot, or stopped them."""


class PowerProgress(Value, frozen=True):
    """A node's place in the start order. The tuples hold values of `autostart_order`.

    :param knows_starts: false until the node has decided which VMs start after its boot.
    :param starting_orders: of the VMs that have yet to start, or whose delay has not passed.
    :param stopping_orders: of the guests that still run, if the host is shutting down.
    :param lowest_starting_orders: the lowest of `starting_orders` for each tenant.
    """

    knows_starts: bool = False
    starting_orders: tuple[int, ...] = ()
    is_shutting_down: bool = False
    stopping_orders: tuple[int, ...] = ()
    lowest_starting_orders: dict[str, int] = field(default_factory=dict)


class RenewLeaseRequest(Value, frozen=True):
    """Asks a member to propose the command `RenewLease`, which renews the calling node's lease."""

    sent_at_ms: int = 0
    lease_ms: int = 0
    guard: bool = False
    watchdog_ms: int = 0
    turn: int = 0


class RenewLeaseReply(Value, frozen=True):
    """The renewal has been committed."""
