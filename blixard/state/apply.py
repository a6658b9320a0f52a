"""`apply(state, command)`: the only way the replicated state changes. Pure and deterministic.

A node, the proposer, builds a command from the state and submits it to the log. The state may
change before the command is applied, so `apply` checks the command again. A command based on an old
revision of a record gets CONFLICT, and the proposer builds a new command.

A feature level is a version of the log's commands and rules. A level becomes active once every node
supports it. The rules of an existing level never change; new rules require a new level.
"""

from __future__ import annotations

from typing import NamedTuple

from blixard.model.errors import Code
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import Outcome
from blixard.state import pool_requests
from blixard.state.access import extra_quotas, quotas, vm_limits
from blixard.state.activities import early_checks
from blixard.state.backup import drills, live_copies
from blixard.state.cluster import ClusterState
from blixard.state.commands import COMMANDS
from blixard.state.cpus import assignments as cpu_assignments
from blixard.state.devices import assignments as device_assignments
from blixard.state.images import usage as image_usage
from blixard.state.nodes import members
from blixard.state.outcome import Refused
from blixard.state.placement import capacity, cordons
from blixard.state.replay_levels import (
    DEVICES_LEVEL,
    DRILLS_LEVEL,
    LIVE_COPY_LEVEL,
    PLACEMENT_LEVEL,
    PLACING_LEVEL,
    POOLS_LEVEL,
    RELEASE_0_20_LEVEL,
    TENANTS_LEVEL,
)
from blixard.state.results import advance_clock, find_outcome, may_be_evicted, with_result

_NOT_A_MEMBER = Outcome(
    code=Code.UNAVAILABLE,
    message="this node is not a member of the cluster: send the request to another node",
)
"""The outcome of a command from a node that was removed from the cluster.

This outcome is not stored, so that the client can retry the request on another node.
"""


_RESULT_EVICTED = Outcome(
    code=Code.FAILED_PRECONDITION,
    message=(
        "the result of this request ID is no longer stored, because a clock ran ahead: check "
        "whether the change was applied, then retry with a new request ID"
    ),
    field="request_id",
)


class ApplyResult(NamedTuple):
    """The next state, and the outcome that is returned to the proposer."""

    state: ClusterState
    outcome: Outcome


class UnknownLevel(Exception):
    """A command has a feature level that this version does not support. The node must halt."""


def apply(state: ClusterState, command: c.Command) -> ApplyResult:
    """Apply `command` and return the next state and the outcome.

    :raises UnknownLevel: if the command's feature level is newer than this version supports.
    """
    if command.level > c.FEATURE_LEVEL:
        raise UnknownLevel(
            f"the log contains a command of feature level {command.level}, and this version "
            f"supports level {c.FEATURE_LEVEL}: install the version that the other nodes run"
        )
    state = advance_clock(state, command)
    if command.request_id:
        stored_outcome = find_outcome(state, command.request_id, command.digest)
        if stored_outcome is not None:
            return ApplyResult(state, stored_outcome)
        if may_be_evicted(state, command):
            return ApplyResult(state, _RESULT_EVICTED)
    if members.is_from_non_member(state, command):
        return ApplyResult(state, _NOT_A_MEMBER)
    try:
        if command.level >= TENANTS_LEVEL:
            quotas.check(state, command.body, command.level)
        if command.level >= PLACEMENT_LEVEL:
            cordons.check(state, command.body)
        early_checks.check(state, command)
        if command.level >= DRILLS_LEVEL:
            drills.check(state, command.body)
        if command.level >= LIVE_COPY_LEVEL:
            live_copies.check(state, command.body)
        spec = COMMANDS[type(command.body)]
        spec.check_proposer(state, command, command.body)
        after, key = spec.rule(state, command, command.body)
        if command.level >= POOLS_LEVEL:
            pool_requests.check(state, after, command.body)
        extra_quotas.check(state, after, command.body)  # Earlier levels have no such limits.
        if command.level >= RELEASE_0_20_LEVEL:
            vm_limits.check(state, after, command.body)
            after = cpu_assignments.update(state, after, command)
        if command.level >= DEVICES_LEVEL:
            after = device_assignments.update(state, after, command)
        if command.level >= PLACEMENT_LEVEL:
            capacity.check(state, after, command.body)
        state = after
        if command.level >= PLACING_LEVEL:
            state = image_usage.record_launches(state, command.body)
        outcome = Outcome(key=key, memo=command.memo)
    except Refused as refused:
        outcome = refused.outcome
    if command.request_id and outcome.code is not Code.CONFLICT:
        state = with_result(state, command, outcome)
    return ApplyResult(state, outcome)
