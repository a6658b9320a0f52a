"""Plans the migrations that drain a node. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from blixard.model import command as c
from blixard.model.errors import BlixardError, Code
from blixard.model.operation import OperationKind, Unmovable
from blixard.model.record import VmRecord
from blixard.scheduler.drain.batch import (
    NAMED,
    Planned,
    Terms,
    check_node,
    hardest,
    moved,
    operation,
    staying,
)
from blixard.scheduler.placement import replica_warnings
from blixard.scheduler.placement.replica_warnings import named
from blixard.scheduler.what_if import at_rest, supposed, with_vm_on
from blixard.state.cluster import ClusterState
from blixard.state.liveness import why_unknown
from blixard.state.placement.capacity import load
from blixard.state.placement.cordons import is_on


def leaving(state: ClusterState, node: str, *, all_vms: bool = False) -> list[VmRecord]:
    """Return the VMs that a drain migrates, in settled form, including incoming VMs.

    The largest VMs come first because they are hardest to place; among equals, VMs without a home
    node come first.

    :param all_vms: include VMs that are off.
    """
    coming = [
        state.vms[migration.vm]
        for migration in state.operations.values()
        if not migration.ended and migration.target == node and migration.vm in state.vms
    ]
    found = {vm.uuid: vm for vm in (*state.vms_on(node), *coming) if not vm.deleting}
    gone = (at_rest(vm) for vm in found.values() if all_vms or is_on(vm))
    return sorted(gone, key=hardest)


def plan_drain(
    state: ClusterState,
    node: str,
    terms: Terms,
    *,
    unmovable: Unmovable = Unmovable.REFUSE,
    all_vms: bool = False,
    reason: str = "",
) -> Planned:
    """Plan the drain of a node. If no VM has to leave, the node is only cordoned.

    :raises BlixardError: with the reasons, if a VM cannot migrate and `unmovable` is REFUSE.
    """
    check_node(state, node)
    if why := why_unknown(state, node):
        why = f"{why}: VMs cannot migrate from an unreachable node"
        raise BlixardError(Code.FAILED_PRECONDITION, why, field="name")
    vms = leaving(state, node, all_vms=all_vms)
    remains = (*_of_those_off(state, node, all_vms), *replica_warnings.on_cordon(state, node))
    if not vms:
        cordoned = node in state.cordons
        return Planned(None if cordoned else c.CordonNode(node=node, reason=reason), remains)
    now, steps, stuck = supposed(state, vms, emptied=node), [], []
    for vm in vms:
        now = with_vm_on(now, vm, node)
        try:
            step, now = moved(now, vm, "", terms)
        except BlixardError as error:
            stuck.append(_about(vm, error))
            step = staying(vm, unmovable, error.message)
        steps.append(step)
    if stuck and unmovable is Unmovable.REFUSE:
        raise _refused(node, stuck)
    drain = operation(OperationKind.DRAIN_NODE, steps, terms, unmovable)
    notes = (*remains, *replica_warnings.on_plan(state, steps), *_without_one_more(now, node))
    drain = replace(drain, source=node, message=reason, notes=notes)
    return Planned(c.BeginPlan(operation=drain), notes)


def _about(vm: VmRecord, error: BlixardError) -> str:
    """Return the error message with the VM's name, which a reason common to all nodes lacks."""
    has_name = f"VM {vm.name} " in f"{error.message} "
    return error.message if has_name else f"VM {vm.name}: {error.message}"


def _refused(node: str, stuck: list[str]) -> BlixardError:
    more = f"; and {len(stuck) - NAMED} more VMs" if len(stuck) > NAMED else ""
    return BlixardError(
        Code.FAILED_PRECONDITION,
        f"node {node} cannot be drained, and no migration was started: "
        f"{'; '.join(stuck[:NAMED])}{more}",
        field="unmovable",
    )


def _of_those_off(state: ClusterState, node: str, all_vms: bool) -> Iterator[str]:
    off = [vm.name for vm in state.vms_on(node) if not is_on(vm)]
    if off and not all_vms:
        stay = "is stopped and stays" if len(off) == 1 else "are stopped and stay"
        yield f"{named(off)} {stay} on the node"


def _without_one_more(after: ClusterState, node: str) -> Iterator[str]:
    """Yield a warning if the VMs of a second node would not fit while this node is drained.

    The estimate compares memory totals; it does not check that each VM fits.
    """
    others = [name for name in after.nodes if name != node and name not in after.cordons]
    if len(others) < 2:
        return  # obvious with a single remaining node
    loads = {name: load(after, name) for name in others}
    free = {name: max(0, usage.most_memory_mib - usage.memory_mib) for name, usage in loads.items()}
    fullest = max(others, key=lambda name: (loads[name].memory_mib + free[name], name))
    taken_mib, left_mib = loads[fullest].memory_mib, sum(free.values()) - free[fullest]
    if taken_mib > left_mib:
        yield (
            f"while node {node} is drained, the guests of node {fullest} would not fit on other "
            f"nodes: the guests need {taken_mib} MiB, and the other nodes have {left_mib} MiB free"
        )
