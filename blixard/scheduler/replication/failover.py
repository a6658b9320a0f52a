"""Plans the failover of a VM to one of its replicas. Pure."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.command import INTEGRITY_LEVEL
from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.record import VmRecord
from blixard.model.standby import StandbyRecord
from blixard.model.vm import Power
from blixard.model.vm_recovery import RecoverVm, VmRecovery
from blixard.scheduler.migration.networks import between, taken_at
from blixard.scheduler.placement import filters as placement
from blixard.scheduler.placement.filters import Objection
from blixard.scheduler.placement.platform import why_not_started
from blixard.state.cluster import ClusterState
from blixard.state.failover import (
    as_recovered,
    has_shut_itself_down,
    newest,
    power_there,
    why_not_recovered,
)
from blixard.state.liveness import why_unknown
from blixard.state.placement import capacity
from blixard.state.placement.cordons import why_cordoned

_STARTED_UNSEEN = (
    "the guest was stopped when node {node} was last reachable, and the replica has all writes up "
    "to that time. Later writes are lost only if the guest has since been started on that node, "
    "for example with 'vm start --alone'"
)


class Planned(NamedTuple):
    """The failover command, and the summary for the caller."""

    body: RecoverVm
    told: VmRecovery


def plan_recovery(
    state: ClusterState,
    vm: VmRecord,
    *,
    node: str,
    host_is_off: bool,
    force: bool,
    stays_off: bool | None = None,
) -> Planned:
    """Plan the failover of a VM whose host is off or has lost the VM's disk.

    :param node: the node whose replica to use; '' for the newest. An older replica is used only if
        its node is named.
    :param stays_off: whether the guest had shut itself down; None to derive this from `state`. A
        caller that stops the guest for the failover must determine this first.
    :raises BlixardError: if the failover is impossible; the error names the field.
    """
    if reason := why_not_recovered(state, vm, host_is_off=host_is_off):
        raise BlixardError(Code.FAILED_PRECONDITION, reason, field="name")
    if stays_off is None:
        stays_off = has_shut_itself_down(state, vm)
    stays_off = stays_off and state.level >= INTEGRITY_LEVEL
    copies = _copies(state, vm, node, host_is_off=host_is_off)
    candidates = []
    for copy in (replica for replica in copies if replica.taken_at_ms == copies[0].taken_at_ms):
        new = as_recovered(state, vm, copy, power_there(vm, stays_off=stays_off))
        candidates.append((copy, new, list(_objections(state, vm, new))))
    refusals = []
    # Among replicas of the same age, force overrides an objection only if each node has one.
    for copy, new, against in sorted(candidates, key=lambda candidate: bool(candidate[2])):
        if refused := next(
            (objection for objection in against if objection.grave or not force), None
        ):
            refusals.append(refused.reason + ("" if refused.grave else "; force overrides that"))
            continue
        body = RecoverVm(
            uuid=vm.uuid,
            expect_revision=vm.revision,
            node=copy.node,
            host_is_off=host_is_off,
            forced=bool(against),
            stays_off=stays_off or UNSET,
        )
        overridden = (f"overridden: {objection.reason}" for objection in against)
        notes = (*_notes(state, vm, new, copy), *overridden)
        current = bool(copy.at_rest) and copy.at_rest == vm.rest
        if current and host_is_off:
            notes = (*notes, _STARTED_UNSEEN.format(node=vm.node))
        off_since = current and not host_is_off
        return Planned(body, replace(told(new), notes=notes, off_since=off_since))
    older = ", ".join(replica.node for replica in copies[len(refusals) :])
    why = "; ".join(refusals) + (
        f". Other replicas, which you can select by node name, are on {older}" if older else ""
    )
    forceable = any(not any(o.grave for o in against) for _, _, against in candidates)
    raise BlixardError(
        Code.FAILED_PRECONDITION,
        why,
        field="node",
        reason=Reason.FORCE_REQUIRED if forceable else "",
    )


def told(vm: VmRecord) -> VmRecovery:
    """Return the summary of the failover that brought a VM to its current node."""
    assert vm.recovery, "the VM has failed over"
    return VmRecovery(
        name=vm.name,
        source=vm.recovery.source,
        target=vm.node,
        at_ms=vm.recovery.at_ms,
        copy_at_ms=vm.recovery.copy_at_ms,
        starts=vm.power is not Power.STOPPED,
    )


def _copies(
    state: ClusterState, vm: VmRecord, node: str, *, host_is_off: bool
) -> list[StandbyRecord]:
    """Return the candidate replicas, best first. :raises BlixardError: if there are none."""
    whole = newest(state, vm)
    if node and node not in state.nodes:
        why = f"there is no node {node} (nodes: {', '.join(sorted(state.nodes))})"
        raise BlixardError(Code.NOT_FOUND, why, field="node")
    if not whole:
        fenced = " --host-is-off" if host_is_off else ""
        why = (
            f"VM {vm.name} has no complete replica on another node. If the VM has a backup, "
            f"restore it: blixard vm backup restore {vm.name} --replace{fenced}"
        )
        raise BlixardError(Code.FAILED_PRECONDITION, why, field="name")
    if found := [replica for replica in whole if node in {"", replica.node}]:
        return found
    where = ", ".join(replica.node for replica in whole)
    why = f"node {node} has no complete replica of VM {vm.name}: choose from {where}"
    raise BlixardError(Code.FAILED_PRECONDITION, why, field="node")


def _objections(state: ClusterState, vm: VmRecord, new: VmRecord) -> Iterator[Objection]:
    """Yield objections to the node of `new`. Disk space is not checked: the replica is there."""
    target = state.nodes[new.node]
    general = placement.objections(state, new, new.node)
    cordoned = why_cordoned(state, new.node)
    for objection in general:
        if objection.reason == cordoned and state.level >= INTEGRITY_LEVEL:
            # The replica's node may be the only place where the VM can still run.
            yield Objection(f"node {new.node} is cordoned", "node", grave=False)
        elif objection.field != placement.ROOM:
            yield objection
    if why := why_not_started(new, target, state.platforms):
        yield Objection(why, "node")
    for refusal in between(new, state.nodes[vm.node], target, on=False).refusals:
        yield Objection(refusal.message, "node")
    if new.spec.most_memory_mib > target.memory_mib:
        needs = f"VM {vm.name} needs {new.spec.most_memory_mib} MiB of memory"
        yield Objection(f"{needs}, and node {target.name} has {target.memory_mib} MiB", "node")
    if why := capacity.why_no_memory(state, new.node, new):
        yield Objection(why, "node", grave=state.placement_rules.enforced)


def _notes(state: ClusterState, vm: VmRecord, new: VmRecord, copy: StandbyRecord) -> Iterator[str]:
    """Yield notes on the differences and losses that the VM has on its new node."""
    for other in newest(state, vm):
        if other.taken_at_ms > copy.taken_at_ms:
            silent = ", which is unreachable" if why_unknown(state, other.node) else ""
            yield f"a newer replica is on {other.node}{silent}"
    for disk in vm.spec.disks:
        if disk not in new.spec.disks:
            yield (
                f"volume {disk.volume} is not in the replica: the volume is detached and stays on "
                f"{vm.node}"
            )
    if vm.kept_snapshots:
        names = ", ".join(snapshot.name for snapshot in vm.kept_snapshots)
        yield f"replicas do not include snapshots: the VM loses {names}"
    for was, now in ((vm.spec.cdrom, new.spec.cdrom), (vm.spec.drivers, new.spec.drivers)):
        if was != now:
            yield f"no other node has the CD-ROM image {was}: the disc is ejected"
    if vm.moving:
        yield f"the VM's migration ends (operation {vm.moving})"
    taken = taken_at(state, new, new.node)
    yield from between(
        new, state.nodes[vm.node], state.nodes[new.node], taken=taken, on=False
    ).notes
