"""The rule for feature levels: a newer level is activated only when every node supports it.

A feature level is a version of the log's commands and rules.
"""

from __future__ import annotations

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.errors import Code
from blixard.model.replicated import commands as c
from blixard.model.restore_pause import is_legacy_unexamined
from blixard.state.cluster import ClusterState
from blixard.state.outcome import Refused
from blixard.state.placement import capacity
from blixard.state.replay_levels import PLACEMENT_LEVEL, RELEASE_0_20_LEVEL, REPORT_CAUSES_LEVEL
from blixard.state.tables import vms as vm_table
from blixard.state.vm.crashes import with_restarts_for_ha


def node_level(state: ClusterState, name: str) -> int:
    """Return the newest level that a node supports, or 0 if the node has not reported it."""
    member = state.members.get(name)
    if member is not None and member.witness is not UNSET:
        return member.witness.level
    node = state.nodes.get(name)
    if node is None:
        return 0
    return 0 if node.level is UNSET else node.level


def common_level(state: ClusterState) -> int:
    """Return the newest level that all nodes support, or 0 if any node has not reported it."""
    names = state.members or state.nodes
    return min((node_level(state, name) for name in names), default=0)


def upgrade_is_finished(state: ClusterState) -> bool:
    """Return whether all nodes run this version, so that its new features can be used."""
    return state.level >= c.FEATURE_LEVEL


def is_too_old_to_serve(state: ClusterState) -> bool:
    """Return whether the state is from before the last release, so that only the rules know it."""
    return state.level < c.OLDEST_SERVED_LEVEL


def nodes_to_upgrade(state: ClusterState) -> list[str]:
    """Return the members that have not reported this version's feature level."""
    names = state.members or state.nodes
    return sorted(name for name in names if node_level(state, name) < c.FEATURE_LEVEL)


def activate(
    state: ClusterState, command: c.Command, body: c.ActivateLevel
) -> tuple[ClusterState, str]:
    """Activate a newer feature level. Activating a level that is already active has no effect."""
    if body.level <= state.level:
        return state, str(state.level)
    if body.level > common_level(state):
        behind = [name for name in state.members if node_level(state, name) < body.level]
        raise Refused(
            Code.FAILED_PRECONDITION,
            f"feature level {body.level} is not supported by "
            f"{', '.join(sorted(behind)) or 'this node'}: install a newer version there",
            field="level",
        )
    return with_level(state, body.level), str(body.level)


def with_level(state: ClusterState, level: int) -> ClusterState:
    """Return the state in which at least `level` is active."""
    if state.level < PLACEMENT_LEVEL <= level:
        state = replace(state, placement_rules=capacity.initial_rules(state))
    if state.level < REPORT_CAUSES_LEVEL <= level:
        for vm in sorted(state.vms.values(), key=lambda vm: vm.uuid):
            if is_legacy_unexamined(vm.report.message, vm.node):
                state = vm_table.put(state, replace(vm, unexamined=True))
    if state.level < RELEASE_0_20_LEVEL <= level:
        state = with_restarts_for_ha(state)
    return replace(state, level=max(state.level, level))
