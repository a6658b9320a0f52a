"""Cluster membership records in the replicated state."""

from __future__ import annotations

from enum import StrEnum

from msgspec import UNSET, UnsetType

from blixard.model.base import Value


class MemberRole(StrEnum):
    """A node's role in Raft."""

    VOTER = "voter"  # stores the log, and counts toward the quorum
    LEARNER = "learner"  # stores the log, but has no vote
    AGENT = "agent"  # copies the state from a voter or learner without taking part in Raft


VOTERS_MAX = 7
"""Maximum number of voters. Seven tolerate three failures, and more would slow every change."""
MEMBER_ID_MAX = 2**53 - 1
"""The largest member ID. JSON parsers lose precision on larger integers."""


class WitnessRecord(Value, frozen=True):
    """The version of a witness, and the newest feature level that the witness supports.

    A witness is a voter that runs no VMs and only breaks ties.
    """

    version: str
    level: int


class MemberPaths(Value, frozen=True):
    """How a member can be reached apart from its address. Recorded from feature level 15.

    `peer_id` is the member's Ed25519 public key (hex). `relays` are the URLs of the relays that the
    member's settings name.

    A member with a relay may or may not have direct TCP connections, so the member tests them.
    `tcp_unreachable` has the IDs of the members that it can reach over QUIC but not over TCP.
    """

    peer_id: str
    relays: tuple[str, ...] = ()
    tcp_unreachable: tuple[int, ...] = ()


class MemberRecord(Value, frozen=True):
    """A node that belongs to the cluster.

    `id` is its Raft ID, from 1 to 2**53 - 1, generated when it joined and never reused. `role` is
    the desired role, and the leader changes the Raft configuration to match it. `address` is the
    ``HOST:PORT`` at which other members reach it. If that address fails, they try the
    `standby_addresses` in order.

    `witness` is set for a member that only votes. A witness has no hypervisor, no CA key and no key
    for secrets. The nodes table has no record of a witness, so no VM or replica can be placed
    there.

    `slow_flush_ms` is the duration of a flush of the member's log, and is set only for a slow disk.

    `unscanned` lists the storage that the member has yet to compare with the state after its join:
    '' for the data directory, and the IDs of local pools.
    """

    name: str
    id: int
    role: MemberRole
    address: str = ""
    joined_at_ms: int = 0
    witness: WitnessRecord | UnsetType = UNSET

    @property
    def is_witness(self) -> bool:
        """Whether the member is a witness."""
        return self.witness is not UNSET

    @property
    def is_full_voter(self) -> bool:
        """Whether the member is a voter other than a witness.

        Only such a voter holds the cluster's keys. A witness that is elected leader transfers
        leadership to such a voter.
        """
        return self.role is MemberRole.VOTER and not self.is_witness

    paths: MemberPaths | UnsetType = UNSET
    standby_addresses: tuple[str, ...] | UnsetType = UNSET
    slow_flush_ms: int | UnsetType = UNSET
    unscanned: tuple[str, ...] | UnsetType = UNSET

    @property
    def addresses(self) -> tuple[str, ...]:
        """The member's cluster addresses, in order of preference."""
        return (self.address, *(self.standby_addresses or ()))

    @property
    def peer_id(self) -> str:
        """The member's peer ID, or '' if none is recorded."""
        return "" if self.paths is UNSET else self.paths.peer_id

    @property
    def relays(self) -> tuple[str, ...]:
        """The URLs of the member's relays."""
        return () if self.paths is UNSET else self.paths.relays


def has_tcp_path(source: MemberRecord, target: MemberRecord) -> bool:
    """Return False if `source` has found that it reaches `target` only over QUIC."""
    return source.paths is UNSET or target.id not in source.paths.tcp_unreachable


class EnrolmentRecord(Value, frozen=True):
    """An enrolment token, with which hosts join. Stores the secret's SHA-256 (hex), not the secret.

    Each join decrements `uses_left`; at 0 the token is rejected. `role` is the role of the joining
    hosts. A token with several uses never admits voters, because anyone who obtained it could take
    over the quorum. With `or_agent`, a host joins as an agent if the cluster already has the
    maximum number of voters. A replacement token admits one host in the place of the member whose
    name and ID are `replaces` and `replaces_id`.
    """

    id: str
    secret_sha256: str
    role: MemberRole
    uses_left: int
    created_at_ms: int
    expires_at_ms: int
    revoked: bool = False
    or_agent: bool | UnsetType = UNSET
    replaces: str | UnsetType = UNSET
    replaces_id: int | UnsetType = UNSET
