"""Public views of nodes, Raft members, tokens and certificates.

Nodes have one of three roles. Voters and learners are Raft members. Agent nodes copy the state from
a voter or learner without taking part in Raft.
"""

from __future__ import annotations

from enum import StrEnum

from blixard.model.base import Value
from blixard.model.placement import NodeLoad, NodeState
from blixard.model.replicated.members import MemberRole

CLOCKS_DIFFER_MS = 300_000
"""Maximum tolerated clock skew between two hosts."""


class Role(StrEnum):
    """The role of an API token. `blixard.security.policy` defines each role's permissions."""

    ADMIN = "admin"
    OPERATOR = "operator"
    VIEWER = "viewer"
    AUDITOR = "auditor"
    METRICS = "metrics"


class Node(Value, frozen=True):
    """A host that runs blixardd.

    `reason` explains why the node accepts no VMs. `silent_since_ms` is when the node became
    unreachable, or 0 if it is reachable. `faults` says why the node is unhealthy; an unhealthy
    node gets no VMs. `admitted_vms` names the VMs that the node's cordon does not apply to.
    `unstable` means that the host keeps failing, so that VMs avoid it.
    """

    name: str = ""
    version: str = ""
    cpus: int = 0
    memory_mib: int = 0
    accelerator: str = ""
    hypervisor: str = ""
    address: str = ""
    vms: int = 0
    labels: dict[str, str] = {}
    networks: tuple[str, ...] = ()
    state: NodeState = NodeState.ACTIVE
    reason: str = ""
    load: NodeLoad = NodeLoad()
    silent_since_ms: int = 0
    faults: tuple[str, ...] = ()
    admitted_vms: tuple[str, ...] = ()
    unstable: bool = False


class Token(Value, frozen=True):
    """An API token, without its secret.

    `expires_at_ms` is 0 if the token never expires; for a revoked token it is the time of
    revocation. `tenants` are the tenants that the token may act for; empty means all. If
    `delegated` is true, the token may also access those tenants' tokens and audit records, as far
    as its role allows.
    """

    id: str = ""
    name: str = ""
    role: Role = Role.VIEWER
    created_at_ms: int = 0
    expires_at_ms: int = 0
    revoked: bool = False
    tenants: tuple[str, ...] = ()
    delegated: bool = False


class MemberState(StrEnum):
    """A member's state as the leader sees it. Other nodes know only their own state."""

    JOINING = "joining"  # admitted, but not yet in the Raft configuration
    CATCHING_UP = "catching_up"  # lacks log entries beyond those already being sent to it
    READY = "ready"
    UNREACHABLE = "unreachable"
    UNKNOWN = "unknown"  # the responding node is not the leader, or the member is an agent node


class MemberClock(Value, frozen=True):
    """A member's clock skew.

    `ahead_ms` is how far the clock is ahead of the majority of voters. If the voters disagree, the
    reference is the clock of the responding node. `wrong` is true if a majority of voters agree on
    a different time; a member with a wrong clock rejects write requests.
    """

    ahead_ms: int = 0
    wrong: bool = False


class Member(Value, frozen=True):
    """A node's membership in the cluster.

    `leads` is whether the member is the Raft leader. `role` is the desired role, and `votes` is
    whether the member currently has a vote. `missing_entries` is the number of log entries that the
    member lacks. `clock` is None if the responding node does not know the skew. `witness` is true
    for a member that only votes and runs no VMs. `peer_id` is the member's public key. `relays` are
    the URLs of relay servers that forward traffic to that peer ID. `no_tcp_path_to` names the nodes
    that the member cannot migrate or replicate VMs to, for lack of a direct TCP path. Other nodes
    reach the member at `address`, or at one of the `standby_addresses` if `address` fails.
    """

    name: str = ""
    id: int = 0
    role: MemberRole = MemberRole.VOTER
    state: MemberState = MemberState.UNKNOWN
    leads: bool = False
    votes: bool = False
    missing_entries: int = 0
    address: str = ""
    version: str = ""
    joined_at_ms: int = 0
    clock: MemberClock | None = None
    witness: bool = False
    peer_id: str = ""
    relays: tuple[str, ...] = ()
    no_tcp_path_to: tuple[str, ...] = ()
    standby_addresses: tuple[str, ...] = ()


class Enrolment(Value, frozen=True):
    """An enrolment token, with which hosts join the cluster. The secret is not included."""

    id: str = ""
    role: MemberRole = MemberRole.VOTER
    uses_left: int = 0
    created_at_ms: int = 0
    expires_at_ms: int = 0
    revoked: bool = False
    replaces: str = ""


class Certificate(Value, frozen=True):
    """An X.509 certificate. `serial` and `sha256` (of the DER encoding) are hexadecimal.

    `names` are the host names, addresses and URIs for which the certificate is valid.
    """

    serial: str = ""
    sha256: str = ""
    names: tuple[str, ...] = ()
    not_before_ms: int = 0
    not_after_ms: int = 0
