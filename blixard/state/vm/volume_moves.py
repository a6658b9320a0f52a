"""Rules for moving a detached volume to another node.

The volume's node sends the file, and then ends the move. Until that command is applied, the old
file is authoritative. Whatever could change the file also changes the volume's revision, which
invalidates a copy in progress. Each node in `left_on` deletes its own obsolete copy.
"""

from __future__ import annotations

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.errors import Code
from blixard.model.replicated import commands as c
from blixard.model.volume import VolumeMove, VolumeRecord, VolumeReport, VolumeState
from blixard.state.cluster import ClusterState
from blixard.state.outcome import Refused
from blixard.state.pools.disks import access_blocker

RuleResult = tuple[ClusterState, str]


def is_blank(state: ClusterState, volume: VolumeRecord) -> bool:
    """Return whether no guest can have written to the volume.

    A recovery starts a new incarnation, and may have dropped the log entry of an attachment.
    """
    return volume.blank_in == state.incarnation


def needs_copy(state: ClusterState, volume: VolumeRecord) -> bool:
    """Return whether the volume's data has to be sent when the volume changes nodes."""
    return not (volume.location.is_shared or is_blank(state, volume))


def pending_move(state: ClusterState, volume: VolumeRecord) -> VolumeMove | None:
    """Return the volume's move, unless another change has made that move impossible."""
    move = volume.move
    if not move or move.source != volume.node or move.target not in state.nodes:
        return None
    return None if volume.deleting or volume.name in state.vms_by_volume else move


def move_blocker(state: ClusterState, volume: VolumeRecord, node: str) -> str:
    """Return why a volume cannot move to another node, or ''."""
    location = volume.location
    if node not in state.nodes:
        return f"there is no node {node}"
    if (vm := state.vm_by_volume(volume.name)) is not None:
        return f"the volume is attached to VM {vm.name}"
    if volume.report.state is VolumeState.FAILED and not is_blank(state, volume):
        return volume.report.message
    is_in_pool = location.pool == (volume.pool or "") and location.target is None
    if not is_in_pool or location.obsolete is not None:
        return "wait until the volume's move to another pool has finished"
    if location.is_shared and not volume.settled:
        return "wait until the volume has been created or resized"
    if has_other_files(state, volume, node):
        return f"wait until node {node} has cleaned up after a migration or a failover"
    return access_blocker(state, [location.pool], node)


def has_other_files(state: ClusterState, volume: VolumeRecord, node: str) -> bool:
    """Return whether a migration or an old disk has a claim on the volume's path on a node."""
    return any(
        old.node == node and not old.paths and volume.uuid in old.volumes
        for old in state.old_disks.values()
    ) or any(
        volume.uuid in (operation.volumes or ())
        and (
            node in (operation.left_on or ()) or (node == operation.target and not operation.ended)
        )
        for operation in state.operations.values()
    )


def with_move(state: ClusterState, volume: VolumeRecord, node: str) -> VolumeRecord:
    """Return the volume after a request to have it on `node`.

    :raises Refused: if the volume cannot move there.
    """
    volume = replace(volume, move=UNSET, revision=volume.revision + 1)
    if node == volume.node:
        return volume
    if reason := move_blocker(state, volume, node):
        message = f"volume {volume.name} cannot move to node {node}: {reason}"
        raise Refused(Code.FAILED_PRECONDITION, message, field="node")
    if volume.location.is_shared:
        return replace(volume, node=node)
    if is_blank(state, volume):
        return replace(_on_node(volume, node), report=VolumeReport())
    left_on = tuple(sorted({*(volume.left_on or ()), node}))
    return replace(volume, move=VolumeMove(volume.node, node), left_on=left_on)


def after_copy(volume: VolumeRecord, node: str) -> VolumeRecord:
    """Return the volume once `node` has its file. That node has yet to confirm the file."""
    report = VolumeReport(size_mib=volume.report.size_mib)
    return replace(_on_node(volume, node), move=UNSET, report=report, revision=volume.revision + 1)


def _on_node(volume: VolumeRecord, node: str) -> VolumeRecord:
    left_on = {*(volume.left_on or ()), volume.node} - {node}
    return replace(volume, node=node, left_on=tuple(sorted(left_on)))


def end(state: ClusterState, command: c.Command, body: c.EndVolumeMove) -> RuleResult:
    """Give the volume to the target, record an error, or give the move up."""
    volume = _require_unchanged(state, body)
    move = pending_move(state, volume)
    if not (body.moved or body.error):
        volume = replace(volume, move=UNSET, revision=volume.revision + 1)
    elif move is None:
        raise Refused(Code.CONFLICT, f"volume {volume.name} is not moving")
    elif body.moved:
        volume = after_copy(volume, move.target)
    else:
        volume = replace(volume, move=replace(move, error=body.error))
    return replace(state, volumes=state.volumes.insert(volume.name, volume)), volume.name


def forget_copy(state: ClusterState, command: c.Command, body: c.ForgetVolumeCopy) -> RuleResult:
    """Record that the proposer has no obsolete copy of the volume."""
    volume = _require_unchanged(state, body)
    left_on = tuple(n for n in volume.left_on or () if n != command.proposer and n in state.nodes)
    volume = replace(volume, left_on=left_on or UNSET)
    return replace(state, volumes=state.volumes.insert(volume.name, volume)), volume.name


def audit_fields(
    before: ClusterState, command: c.Command, body: c.EndVolumeMove
) -> tuple[str, ...]:
    """Return the result and both nodes."""
    volume = before.volumes.get(body.name)
    move = volume and volume.move
    nodes = (f"from={move.source}", f"to={move.target}") if move else ()
    return ("moved" if body.moved else "not_moved", *nodes)


def describe(volume: VolumeRecord) -> str:
    """Return the status message about the volume's move or its obsolete copies, or ''."""
    if volume.deleting:
        others = ", ".join(node for node in volume.left_on or () if node != volume.node)
        return f"waiting until {others} has deleted an obsolete copy" if others else ""
    if not volume.move:
        return ""
    subject = f"volume {volume.name} to node {volume.move.target}"
    error = volume.move.error
    return f"failed to move {subject}: {error}" if error else f"moving {subject}"


def _require_unchanged(
    state: ClusterState, body: c.EndVolumeMove | c.ForgetVolumeCopy
) -> VolumeRecord:
    volume = state.volumes.get(body.name)
    if volume is None or (volume.uuid, volume.revision) != (body.uuid, body.expect_revision):
        raise Refused(Code.CONFLICT, f"volume {body.name} was changed concurrently")
    return volume
