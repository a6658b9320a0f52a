"""Decides how ``restore-vms`` brings back the VMs of single nodes. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence

from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code
from blixard.model.pool import Pool
from blixard.model.recovery_point import PointKind, RecoveryPoint, describe_point
from blixard.model.restore_pause import RecoveryPlan
from blixard.model.vm import Vm
from blixard.model.volume import Volume

_KEPT_ON_NODES = {PointKind.REPLICA, PointKind.OLD_DISK}


class VmForecast(Value, frozen=True):
    """What a VM loses if its disks are replaced.

    :param is_lost: whether the cluster already knows that a disk, or the host, is lost.
    :param uses_data_directory: whether a disk is in the node's data directory.
    :param local_pools: the path of each local pool that holds a disk, by the pool's name.
    :param loss: what happens to the VM if it is lost.
    """

    name: str
    node: str
    is_lost: bool
    uses_data_directory: bool
    local_pools: dict[str, str]
    shared_pools: list[str]
    loss: str


def obstacle(
    nodes: Collection[str],
    lost_nodes: Collection[str],
    reachable: Collection[str],
    plan: RecoveryPlan,
) -> str:
    """Return why the run must wait, or ''."""
    for name in lost_nodes:
        if name in reachable:
            return f"node {name} is reachable, so its host is not off: use --node {name}"
    for name in nodes:
        if name not in reachable:
            return (
                f"node {name} is unreachable: bring it back. Only if its host is powered off, use "
                f"--lost-node {name}"
            )
    if plan.is_catching_up or set(plan.awaited_nodes).intersection(nodes):
        return "nodes are still catching up: see 'blixard cluster recovery status'"
    return ""


def is_shared(pool_name: str, pools: Iterable[Pool]) -> bool:
    """Return whether a pool's disks survive the loss of their node."""
    return any(pool.spec.shared for pool in pools if pool.spec.name == pool_name)


def require_no_shared_volume(vm: Vm, volumes: Iterable[Volume], pools: Sequence[Pool]) -> None:
    """Refuse a restore of all disks if a volume has survived the VM's host."""
    for volume in volumes:
        if is_shared(volume.current_pool, pools):
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"volume {volume.name} has survived in a shared pool, and is newer than the "
                f"backup: use the commands that 'blixard status' shows for VM {vm.spec.name}",
            )


def require_newest(
    name: str, chosen: RecoveryPoint, points: Iterable[RecoveryPoint], lost_nodes: Collection[str]
) -> None:
    """Refuse a recovery point if an old disk, or an unreachable node's replica, is newer."""
    for point in points:
        may_survive = point.kind in _KEPT_ON_NODES and point.node not in lost_nodes
        if may_survive and point.verdict.is_good and point.at_ms > chosen.at_ms:
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"{describe_point(point)} is newer than {describe_point(chosen)}: see "
                f"'blixard vm recovery-points {name}'",
            )


def forecast(
    vm: Vm,
    volumes: Iterable[Volume],
    pools: Sequence[Pool],
    points: Iterable[RecoveryPoint],
    lost_nodes: Collection[str],
) -> VmForecast:
    """Return the forecast for a VM with these attached volumes, and these points, best first."""
    used = {vm.status.pool, *(volume.current_pool for volume in volumes)}
    specs = {pool.spec.name: pool.spec for pool in pools if pool.spec.name in used}
    copies = (point for point in points if point.kind not in {PointKind.DISKS, PointKind.OLD_DISK})
    best = next((point for point in copies if point.is_usable), None)
    if vm.node in lost_nodes and is_shared(vm.status.pool, pools):
        loss = "fails over, and keeps its disks in shared pools"
    elif best is None:
        loss = "has no usable replica or backup, and stays down"
    else:
        loss = f"loses the writes since {describe_point(best)}"
    return VmForecast(
        name=vm.spec.name,
        node=vm.node,
        is_lost=vm.node in lost_nodes or vm.status.root_disk_lost or bool(vm.status.lost_volumes),
        uses_data_directory=bool(used - specs.keys()),
        local_pools={name: spec.path for name, spec in specs.items() if not spec.shared},
        shared_pools=[name for name, spec in specs.items() if spec.shared],
        loss=loss,
    )
