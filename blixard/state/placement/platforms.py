"""Rules for CPU baselines (platforms), which are numbered consecutively and are permanent."""

from __future__ import annotations

from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from blixard.model.errors import Code
from blixard.model.platform import Platform
from blixard.model.replicated import commands as c
from blixard.state.cluster import ClusterState
from blixard.state.outcome import Refused


def put(state: ClusterState, command: c.Command, body: c.PutPlatform) -> tuple[ClusterState, str]:
    """Add a CPU baseline, unless another baseline was added concurrently."""
    newest, new = state.platform, body.platform
    if new.number != (1 if newest is None else newest.number + 1):
        raise Refused(Code.CONFLICT, "the cluster's platform was changed concurrently")
    new = replace(new, created_at_ms=state.clock_ms)
    return replace(state, platforms=state.platforms.insert(new.number, new)), str(new.number)


def ensure_for_new_vm(
    state: ClusterState,
    command: c.Command,
    first_platform: Platform | UnsetType,
    number: int | UnsetType,
) -> ClusterState:
    """Check that a new VM's CPU baseline exists, after adding `first_platform` if it is given.

    :param first_platform: the cluster's first baseline, if the cluster has none yet. The command
        that creates the VM then adds this baseline too.
    """
    if first_platform is not UNSET:
        state, _ = put(state, command, c.PutPlatform(platform=first_platform))
    check_exists(state, number)
    return state


def check_exists(state: ClusterState, number: int | UnsetType) -> None:
    """Check that a CPU baseline exists.

    :raises Refused: NOT_FOUND if it does not.
    """
    if number is not UNSET and number not in state.platforms:
        raise Refused(Code.NOT_FOUND, f"there is no platform {number}", field="platform")
