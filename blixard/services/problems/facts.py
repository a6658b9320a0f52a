"""The input of the rules that find problems."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import tzinfo
from functools import cached_property

from blixard.model.cluster import Member
from blixard.model.requests import DiskSpace, NodeObservations
from blixard.state.cluster import ClusterState
from blixard.state.liveness import unreachable_since
from blixard.state.scope import ScopedState

PER_KIND_MAX = 100
"""Bounds the size of a reply and the number of metric series when a failure affects many VMs."""
ASK_ADMINISTRATOR = "ask an administrator of the cluster"


@dataclass(frozen=True, kw_only=True)
class Facts:
    """What one node knows about the cluster at one moment.

    :param state: the replicated state, as the caller's tenants see it.
    :param node: the node that gathered the facts.
    :param membership_refusal: why a voter refuses `node`, which then has no quorum.
    :param members: the leader's view of the members, or without quorum the view of `node`.
    :param observations: the newest observations of each node that has reported any.
    :param catalog: the ``NAME:VERSION`` of each entry in the image catalogue of `node`.
    :param time_zones: the time zones of the backup schedules, by name.
    :param disk_space: the disks and replicas in storage that is nearly full, largest first.
    :param hidden_types: the types of subjects, such as ``image``, that the caller may not list.
    """

    state: ClusterState
    node: str
    now_ms: int
    has_quorum: bool = True
    membership_refusal: str = ""
    uses_etcd: bool = False
    ca_sha256: str = ""
    members: tuple[Member, ...] = ()
    observations: Mapping[str, NodeObservations] = field(default_factory=dict)
    catalog: frozenset[str] = frozenset()
    time_zones: Mapping[str, tzinfo] = field(default_factory=dict)
    disk_space: tuple[DiskSpace, ...] = ()
    hidden_types: frozenset[str] = frozenset()

    @property
    def tenants(self) -> frozenset[str] | None:
        """The tenants to which the caller is restricted, or None for an unrestricted caller."""
        return self.state.tenants if isinstance(self.state, ScopedState) else None

    @cached_property
    def available_images(self) -> frozenset[str]:
        """The SHA-256 of each image of which a reachable node has an intact replica."""
        return frozenset(
            image.sha256
            for image in self.state.images.values()
            if not all(unreachable_since(self.state, node) for node in image.sources)
        )

    def privileged(self, remedy: str) -> str:
        """Return a remedy that needs cluster-wide permissions, or its substitute for a tenant."""
        return remedy if self.tenants is None else ASK_ADMINISTRATOR
