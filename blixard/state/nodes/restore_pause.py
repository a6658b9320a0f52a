"""The rule for the pause after a state restore, and what a rehearsal refuses."""

from __future__ import annotations

from msgspec.structs import replace

from blixard.model.errors import BlixardError, Code
from blixard.model.replicated import commands as c
from blixard.model.restore_pause import RestorePause, SetRestorePause
from blixard.state.cluster import ClusterState
from blixard.state.indexes.node_load import is_on
from blixard.state.outcome import Refused


def new_pause(state: ClusterState, state_at_ms: int) -> RestorePause:
    """Return the record of a pause that begins in this state."""
    running = (vm.uuid for vm in state.vms.values() if is_on(vm, state.operations))
    return RestorePause(state_at_ms=state_at_ms, running_vms=tuple(sorted(running)))


def set_pause(
    state: ClusterState, command: c.Command, body: SetRestorePause
) -> tuple[ClusterState, str]:
    """Begin or end the pause. A pause that has already begun keeps its record."""
    if body.paused:
        pause = state.restore_pause or new_pause(state, body.state_at_ms)
        return replace(state, restore_pause=pause), ""
    if state.is_rehearsal:
        raise Refused(
            Code.FAILED_PRECONDITION,
            "a rehearsal cannot be resumed, because it would then change the backups of the "
            "original site: for a real recovery, restore the state on reinstalled hosts",
        )
    return replace(state, restore_pause=None), ""


def audit_fields(
    before: ClusterState, command: c.Command, body: SetRestorePause
) -> tuple[str, ...]:
    """Return the audit fields: the new setting."""
    return ("paused" if body.paused else "resumed",)


def refuse_in_rehearsal(state: ClusterState, resources: str) -> None:
    """Refuse to give a rehearsal a resource through which it could affect the original site.

    A handler needs no rule for this check, because no command begins or ends a rehearsal.

    :raises BlixardError: FAILED_PRECONDITION in a rehearsal.
    """
    if state.is_rehearsal:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"this cluster is a recovery rehearsal, and cannot use {resources}, which may belong "
            "to the original site",
        )
