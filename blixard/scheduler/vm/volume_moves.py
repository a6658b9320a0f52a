"""Chooses the nodes of volumes, and plans their moves between nodes. Pure."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.replicated import commands as c
from blixard.model.volume import VolumeRecord
from blixard.scheduler.placement.tcp_paths import path_blocker
from blixard.state.cluster import ClusterState
from blixard.state.liveness import unreachable_reason
from blixard.state.pools.disks import access_blocker
from blixard.state.vm import volume_moves
from blixard.state.vm.volumes import is_attachable_at_once


def node_for_new_volume(state: ClusterState, pool: str) -> str:
    """Return the node that has a new volume until a VM attaches it."""

    def rank(node: str) -> tuple[bool, bool, bool, str]:
        is_unusable = bool(access_blocker(state, [pool], node))
        is_down = bool(unreachable_reason(state, node))
        return is_unusable, is_down, node in state.cordons, node

    return min(state.nodes, key=rank, default="")


def move_blocker(state: ClusterState, volume: VolumeRecord, node: str) -> str:
    """Return why a volume cannot move to another node now, or ''."""
    reason = volume_moves.move_blocker(state, volume, node)
    if reason or not volume_moves.needs_copy(state, volume):
        return reason
    if down := [name for name in (volume.node, node) if unreachable_reason(state, name)]:
        return f"node {down[0]} is unreachable"
    return path_blocker(state, volume.node, node, "migration")


def move_command(volume: VolumeRecord, node: str) -> c.ChangeVolume:
    """Return the command that requests a volume's move."""
    return c.ChangeVolume(volume.name, volume.revision, volume.size_mib, node=node)


def moves_before(state: ClusterState, body: c.Body | None) -> list[c.ChangeVolume]:
    """Return the moves that must finish before a command can attach a VM's volumes."""
    if isinstance(body, c.CreateVm):
        spec, node = body.vm.spec, body.vm.node
    elif isinstance(body, c.ChangeVm):
        spec, node = body.spec, state.vms[body.uuid].node
    else:
        return []
    volumes = filter(None, (state.volumes.get(disk.volume) for disk in spec.disks))
    return [move_command(v, node) for v in volumes if not is_attachable_at_once(state, v, node)]


def with_moves_done(state: ClusterState, moves: list[c.ChangeVolume]) -> ClusterState:
    """Return the state that a dry run continues with."""
    for move in moves:
        volume = replace(state.volumes[move.name], node=move.node or "", move=UNSET)
        state = replace(state, volumes=state.volumes.insert(volume.name, volume))
    return state


def plan_evacuation(state: ClusterState, node: str) -> Iterator[tuple[VolumeRecord, str, str]]:
    """Yield each detached local volume of a node with its target, or with '' and the reason."""
    stored_mib: Counter[str] = Counter()
    for volume in state.volumes.values():
        stored_mib[volume.node] += 0 if volume.location.is_shared else volume.size_mib
    others = sorted(name for name in state.nodes if name != node and name not in state.cordons)
    for volume in state.volumes_sorted():
        is_detached = volume.node == node and volume.name not in state.vms_by_volume
        if not is_detached or volume.deleting or volume.location.is_shared:
            continue
        move = volume_moves.pending_move(state, volume)
        if move and not move.error:
            yield volume, move.target, ""
            continue
        reasons = []
        for target in sorted(
            others, key=lambda n: (bool(unreachable_reason(state, n)), stored_mib[n])
        ):
            if not (reason := move_blocker(state, volume, target)):
                stored_mib[target] += volume.size_mib
                yield volume, target, ""
                break
            reasons.append(reason)
        else:
            yield volume, "", reasons[0] if reasons else "all other nodes are cordoned"
