"""Requests and replies of ClusterService and NodeService: state, health, joining and leaving.

A member is a node of the cluster. An agent node is a member that copies the state without taking
part in Raft.
"""

from __future__ import annotations

from blixard.model.base import Value
from blixard.model.cluster import Node


class GetClusterStatusRequest(Value, frozen=True):
    pass


class GetClusterStatusReply(Value, frozen=True):
    """An overview of the cluster.

    `old_disks` counts the disks that VMs left on their former nodes when they failed over.
    `split_brains` counts the VMs that kept running on their former node after the failover.
    """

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
    """`now_ms` is the node's clock, as Unix time in milliseconds.

    What the cluster shows about the node's networks, pools and devices was checked within the last
    `report_age_ms`. The value is 0 on a witness, and while a check has no result yet.
    """

    healthy: bool = False
    message: str = ""
    now_ms: int = 0
    report_age_ms: int = 0


class ListNodesRequest(Value, frozen=True):
    pass


class ListNodesReply(Value, frozen=True):
    nodes: tuple[Node, ...] = ()


class JoinClusterRequest(Value, frozen=True):
    """A host's request to join the cluster, authenticated by an enrolment token.

    `certificate_request` is a PKCS #10 request (PEM) whose common name is `name`. `address` is the
    HOST:PORT at which other members reach the host. `level` is the newest feature level that it
    supports, and `now_ms` is its clock (Unix time). `shows` is the fingerprint (SHA-256, hex) of
    the certificate that the host currently serves at `address`; empty if there is none. Members use
    the fingerprint to check that they can reach the host. `witness` asks to join as a voter that
    runs no VMs and only breaks ties. `relays` are the URLs of the host's relays. `relay_connected`
    means that the host is connected to a relay, and therefore need not be reachable at `address`.
    `renew` asks only for a new certificate for an existing member, and revokes the token.
    """

    name: str = ""
    address: str = ""
    certificate_request: str = ""
    version: str = ""
    level: int = 0
    now_ms: int = 0
    shows: str = ""
    witness: bool = False
    relays: tuple[str, ...] = ()
    relay_connected: bool = False
    renew: bool = False


class MemberAddress(Value, frozen=True):
    """A member's address (HOST:PORT), Raft `id`, peer ID and relay URLs."""

    id: int = 0
    name: str = ""
    address: str = ""
    peer_id: str = ""
    relays: tuple[str, ...] = ()


class JoinClusterReply(Value, frozen=True):
    """The identity and credentials of a new member. `agent` is true for an agent node.

    `id` is its Raft ID. `incarnation` is the cluster's generation, which disaster recovery
    increments. `members` are the nodes that store the log. `secrets` can be decrypted only with the
    private key that belongs to the certificate request.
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
    """A member's request for its next certificate (PKCS #10, PEM)."""

    certificate_request: str = ""


class RenewCertificateReply(Value, frozen=True):
    """The new certificate, and the secrets that the member's role requires.

    `secrets` can be decrypted only with the private key that belongs to the certificate request. A
    learner that was promoted to voter receives the secrets that only voters hold.
    """

    certificate: str = ""
    secrets: bytes = b""


class EnterClusterRequest(Value, frozen=True):
    """Tells the node that receives the request to join another cluster.

    `addresses` are the API listeners (HOST:PORT) of that cluster's members, which are tried in
    order. The addresses can be omitted if the token names a relay.
    """

    addresses: tuple[str, ...] = ()
    enrolment_token: str = ""


class EnterClusterReply(Value, frozen=True):
    """The member identity with which the node restarts."""

    cluster_id: str = ""
    name: str = ""
    id: int = 0


class LeaveClusterRequest(Value, frozen=True):
    """Tells the node that receives the request to leave its cluster.

    `removed` is the caller's confirmation that the cluster has already removed this node. The node
    itself may not have learned of the removal. `data_lost` accepts the loss of the node's VMs,
    volumes and images.
    """

    removed: bool = False
    data_lost: bool = False


class LeaveClusterReply(Value, frozen=True):
    """Confirms that the node restarts as a new single-node cluster."""
