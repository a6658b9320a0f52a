"""Requests and replies of ClusterService and NodeService: state, health, joining and leaving."""

from __future__ import annotations

from blixard.model.base import Value
from blixard.model.cluster import Node


class GetClusterStatusRequest(Value, frozen=True):
    pass


class GetClusterStatusReply(Value, frozen=True):
    cluster_id: str = ""
    leader: str = ""
    version: str = ""
    applied_index: int = 0
    nodes: tuple[Node, ...] = ()
    vms: int = 0
    vms_running: int = 0
    images: int = 0
    ca_sha256: str = ""
    old_disks: int = 0
    old_disk_bytes: int = 0
    split_brains: int = 0
    damaged_backups: int = 0


class HealthCheckRequest(Value, frozen=True):
    pass


class HealthCheckReply(Value, frozen=True):
    """`now_ms` is the clock of the node's host, in ms of Unix time."""

    healthy: bool = False
    message: str = ""
    now_ms: int = 0


class ListNodesRequest(Value, frozen=True):
    pass


class ListNodesReply(Value, frozen=True):
    nodes: tuple[Node, ...] = ()


class JoinClusterRequest(Value, frozen=True):
    """A host asks to become a member; an enrolment token is its credential.

    `certificate_request` is a PKCS #10 request (PEM) whose common name is `name`. `address` is
    where other members are to reach it, HOST:PORT; `level` the newest feature level that it knows,
    `now_ms` its clock (Unix time). `shows` is the SHA-256 (hex) of the certificate that answers at
    `address` now, for the members to look whether they reach it; empty where none does.
    """

    name: str = ""
    address: str = ""
    certificate_request: str = ""
    version: str = ""
    level: int = 0
    now_ms: int = 0
    shows: str = ""


class MemberAddress(Value, frozen=True):
    """Where a member is, HOST:PORT. `id` is its number in the log."""

    id: int = 0
    name: str = ""
    address: str = ""


class JoinClusterReply(Value, frozen=True):
    """What makes a host a member, or an `agent`. `id` is its number; `members` hold the log.

    `secrets` can be read with the key of the certificate request alone.
    """

    cluster_id: str = ""
    id: int = 0
    incarnation: int = 0
    certificate: str = ""
    ca_certificate: str = ""
    secrets: bytes = b""
    members: tuple[MemberAddress, ...] = ()
    agent: bool = False


class RenewCertificateRequest(Value, frozen=True):
    """A member asks for its next certificate (PKCS #10, PEM)."""

    certificate_request: str = ""


class RenewCertificateReply(Value, frozen=True):
    """`secrets` as in JoinClusterReply: a learner that has become a voter gets what voters have."""

    certificate: str = ""
    secrets: bytes = b""


class EnterClusterRequest(Value, frozen=True):
    """`addresses` are HOST:PORT of members' API listeners, tried in turn."""

    addresses: tuple[str, ...] = ()
    enrolment_token: str = ""


class EnterClusterReply(Value, frozen=True):
    """The node starts anew, as this member."""

    cluster_id: str = ""
    name: str = ""
    id: int = 0


class LeaveClusterRequest(Value, frozen=True):
    """`removed` says that the others have removed this node, which may not have heard of it;
    `data_lost` gives up the VMs, volumes and images that it has.
    """

    removed: bool = False
    data_lost: bool = False


class LeaveClusterReply(Value, frozen=True):
    """The node starts anew, with a cluster of its own."""
