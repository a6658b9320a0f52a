"""Plans the rebuild of a cluster from the descriptions on one host. Pure.

The first state has only the shared records. The catch-up then adds the VMs and volumes of each
host, as it does after the restore of a state backup that lacks them.
"""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace
from rpds import HashTrieMap, HashTrieSet

from blixard.model.base import Value
from blixard.model.data_version import UNVERSIONED, DataVersion
from blixard.model.replicated.commands import OLDEST_SERVED_LEVEL
from blixard.model.replicated.descriptions import (
    NODE_DATA,
    DataKind,
    Description,
    FoundData,
)
from blixard.state.cluster import ClusterState
from blixard.state.nodes.state_restore import restored
from blixard.state.recovery import shared_records
from blixard.state.recovery.progress import begin_catch_up, with_node

LOSSES = (
    "API tokens, client certificates and browser sessions",
    "backup schedules and off-site copies (the backups themselves are kept)",
    "notification targets and BMCs",
    "cordons, and the cluster's rules for placement, load balancing and images",
    "the history of operations and drills",
)
"""What no description has."""


class RebuildPlan(Value, frozen=True):
    """What one host contributes to a rebuild.

    :param version: the age of the host's shared records. The newest host should go first.
    :param obstacle: why the rebuild cannot begin on this host, or ''. The host can still rejoin.
    :param members: the role of each former member, by name.
    :param recovered: the host's described data.
    :param unknown: the paths of the data that this cluster has not described. That data is kept.
    """

    cluster_id: str
    node: str
    has_log: bool
    version: DataVersion
    obstacle: str
    members: dict[str, str]
    recovered: tuple[str, ...]
    unknown: tuple[str, ...]
    losses: tuple[str, ...] = LOSSES


class HostData(Value, frozen=True):
    """What is left in a host's data directory. `cluster_id` is that of the host's CA."""

    cluster_id: str
    node: str
    has_log: bool
    has_keys: bool
    found: Sequence[FoundData]

    @property
    def own(self) -> Description | None:
        """The description of the node."""
        return next((data.description for data in self.found if data.ref == NODE_DATA), None)


def plan_rebuild(host: HostData) -> RebuildPlan:
    """Return the plan that an operator reads first."""
    recovered, unknown, own = [], [], host.own
    for data in host.found:
        if data.description is not None and data.description.cluster_id == host.cluster_id:
            recovered.append(_summary(data, data.description))
        elif data.path and data.ref != NODE_DATA:
            unknown.append(data.path)
    members = own.shared.members if own and own.shared else ()
    return RebuildPlan(
        cluster_id=host.cluster_id,
        node=host.node,
        has_log=host.has_log,
        version=own.version if own else UNVERSIONED,
        obstacle=_obstacle(host),
        members={member.name: member.role for member in members},
        recovered=tuple(sorted(filter(None, recovered))),
        unknown=tuple(unknown),
    )


def first_state(host: HostData, *, result_window_ms: int, now_ms: int) -> ClusterState:
    """Return the paused state of a host without an obstacle. The state has no history."""
    assert host.own is not None
    assert host.own.shared is not None
    shared, versions = host.own.shared, (d.description.version for d in host.found if d.description)
    state = ClusterState(
        cluster_id=host.cluster_id,
        # The former nodes have reported no level, so none could be activated until they all return.
        level=OLDEST_SERVED_LEVEL,
        result_window_ms=result_window_ms,
        clock_ms=now_ms,
        incarnation=max(versions).incarnation,
        members=HashTrieMap({member.name: member for member in shared.members}),
        removed_members=HashTrieSet(shared.removed_members),
    )
    # Policies must apply from the daemon's first request on, so they do not wait for the catch-up.
    state = shared_records.merge(begin_catch_up(state, UNVERSIONED), shared)
    for name in shared.nodes:
        state = with_node(state, name)
    return restored(replace(state, catch_up=None))


def _obstacle(host: HostData) -> str:
    if host.has_log:
        return (
            "this host has a Raft log, from which 'blixardd --recover' keeps all records: if the "
            "log is damaged, move the directory raft out of the data directory"
        )
    if not host.has_keys:
        return "this host lacks the cluster's keys: use a former voter that was not a witness"
    if host.own is None:
        return (
            "this host has no description of the cluster: use another former voter, or restore a "
            "state backup"
        )
    if host.own.node != host.node:
        return f'this host was the node {host.own.node}: set node.name = "{host.own.node}"'
    return ""


def _summary(data: FoundData, described: Description) -> str:
    """Return '' for the description of data that is gone."""
    if data.ref.kind is DataKind.VOLUME:
        (volume,) = described.volumes
        return f"volume {volume.name}" if data.path or volume.location.pool else ""
    if not data.path:
        return ""
    if described.old_disk:
        return f"old disk {described.old_disk.id} of VM {described.old_disk.name}"
    if described.deleted:
        return f"deleted VM {described.deleted.vm.name}"
    prefix = "replica of " if data.ref.kind is DataKind.REPLICA else ""
    return f"{prefix}VM {described.vm.name}" if described.vm else ""
