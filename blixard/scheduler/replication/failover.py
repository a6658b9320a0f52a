"""Plans the failover of a VM to one of its replicas. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from typing import NamedTuple

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.pool import describe_pool
from blixard.model.replicated.records import VmRecord
from blixard.model.standby import StandbyRecord
from blixard.model.vm import Power
from blixard.model.vm_recovery import RecoverVm, VmRecovery
from blixard.scheduler.backup.restore_advice import backup_advice
from blixard.scheduler.migration.networks import check_networks, conflicting_addresses
from blixard.scheduler.placement import filters as placement
from blixard.scheduler.placement.filters import Objection
from blixard.scheduler.placement.platform import start_blocker
from blixard.state.cluster import ClusterState
from blixard.state.cpus import requirements as cpus
from blixard.state.devices import requirements as devices
from blixard.state.failover import (
    failover_blocker,
    failover_sources,
    has_shut_itself_down,
    is_image_available,
    newest_replicas,
    power_after_failover,
    record_after_failover,
)
from blixard.state.liveness import unreachable_reason
from blixard.state.placement import capacity
from blixard.state.placement.cordons import cordon_message
from blixard.state.pools import disks as pools
from blixard.state.pools.failover import manual_failover_notes
from blixard.state.pools.replicas import replica_pool_blocker, requested_after_failover

_STOPPED_GUEST_NOTE = (
    "the guest was stopped when node {node} was last reachable, and the replica has all writes up "
    "to that time. Later writes are lost only if the guest has since been started on that node, "
    "for example with 'vm start --alone'"
)


class FailoverPlan(NamedTuple):
    """The failover command, and the summary for the caller."""

    body: RecoverVm
    summary: VmRecovery


def plan_failover(
    state: ClusterState,
    vm: VmRecord,
    *,
    node: str,
    host_is_off: bool,
    force: bool,
    stays_off: bool | None = None,
    is_handed_over: bool = False,
) -> FailoverPlan:
    """Plan the failover of a VM whose host is off or has lost the VM's disk.

    :param node: the node whose replica to use; '' for the newest. An older replica is used only if
        its node is named.
    :param stays_off: whether the guest had shut itself down, and so is not started; None to derive
        this from `state`. A caller that stops the guest for the failover must determine this value
        before stopping the guest.
    :param is_handed_over: whether the caller has the VM's node end the guest first.
    :raises BlixardError: if the failover is impossible; the error names the field.
    """
    if reason := failover_blocker(state, vm, host_is_off=host_is_off or is_handed_over):
        raise BlixardError(Code.FAILED_PRECONDITION, reason, field="name")
    if stays_off is None:
        stays_off = has_shut_itself_down(state, vm)
    replicas = _candidate_replicas(state, vm, node, host_is_off=host_is_off)
    candidates = []
    for candidate_replica in (
        replica for replica in replicas if replica.taken_at_ms == replicas[0].taken_at_ms
    ):
        new = record_after_failover(
            state, vm, candidate_replica, power_after_failover(vm, stays_off=stays_off)
        )
        candidates.append((candidate_replica, new, list(failover_objections(state, vm, new))))
    refusals = []
    # Among replicas of the same age, try those without objections first. Force is then used only if
    # there is an objection to every one of those replicas.
    for candidate_replica, new, objections in sorted(
        candidates, key=lambda candidate: bool(candidate[2])
    ):
        if refused := next(
            (objection for objection in objections if objection.is_hard or not force), None
        ):
            refusals.append(refused.reason + ("" if refused.is_hard else "; force overrides that"))
            continue
        body = RecoverVm(
            uuid=vm.uuid,
            expect_revision=vm.revision,
            node=candidate_replica.node,
            host_is_off=host_is_off,
            forced=bool(objections),
            stays_off=stays_off or UNSET,
        )
        overridden = (f"overridden: {objection.reason}" for objection in objections)
        notes = (*_failover_notes(state, vm, new, candidate_replica), *overridden)
        current = bool(candidate_replica.at_rest) and candidate_replica.at_rest == vm.rest
        if current and host_is_off:
            notes = (*notes, _STOPPED_GUEST_NOTE.format(node=vm.node))
        off_since = current and not host_is_off
        return FailoverPlan(body, replace(failover_summary(new), notes=notes, off_since=off_since))
    older = ", ".join(replica.node for replica in replicas[len(refusals) :])
    why = "; ".join(refusals) + (
        f". Other replicas, which you can select by node name, are on {older}" if older else ""
    )
    forceable = any(not any(o.is_hard for o in objections) for _, _, objections in candidates)
    raise BlixardError(
        Code.FAILED_PRECONDITION,
        why,
        field="node",
        reason=Reason.FORCE_REQUIRED if forceable else "",
    )


def failover_summary(vm: VmRecord) -> VmRecovery:
    """Return the summary of the failover that brought a VM to its current node."""
    assert vm.recovery, "the VM has failed over"
    return VmRecovery(
        name=vm.name,
        source=vm.recovery.source,
        target=vm.node,
        at_ms=vm.recovery.at_ms,
        copy_at_ms=vm.recovery.copy_at_ms,
        starts=vm.power is not Power.STOPPED,
        from_pool=vm.recovery.awaits_takeover is not UNSET,
        old_disk=vm.recovery.old_disk or "",
    )


def _candidate_replicas(
    state: ClusterState, vm: VmRecord, node: str, *, host_is_off: bool
) -> list[StandbyRecord]:
    """Return the candidate replicas, best first.

    :raises BlixardError: if there are none.
    """
    complete = failover_sources(state, vm)
    if node and node not in state.nodes:
        why = f"there is no node {node} (nodes: {', '.join(sorted(state.nodes))})"
        raise BlixardError(Code.NOT_FOUND, why, field="node")
    if vm.location.is_shared and not any(node in {"", source.node} for source in complete):
        why = (node and pools.node_blocker(state, vm, node)) or (
            f"no other node can use the disks of VM {vm.name}: see 'blixard pool show "
            f"{vm.location.pool}'"
        )
        raise BlixardError(Code.FAILED_PRECONDITION, why, field="node")
    if not complete:
        advice = backup_advice(state, vm, host_is_off=host_is_off)
        why = f"VM {vm.name} has no complete replica on another node: {advice}"
        raise BlixardError(Code.FAILED_PRECONDITION, why, field="name")
    if matching := [replica for replica in complete if node in {"", replica.node}]:
        return matching
    where = ", ".join(replica.node for replica in complete)
    why = f"node {node} has no complete replica of VM {vm.name}: choose from {where}"
    raise BlixardError(Code.FAILED_PRECONDITION, why, field="node")


def failover_objections(
    state: ClusterState, vm: VmRecord, new_vm: VmRecord, following: Collection[str] = ()
) -> Iterator[Objection]:
    """Yield the objections to running the VM on the node of `new_vm`.

    Disk space is not checked, because the replica is already stored on that node.

    :param following: the UUIDs of other VMs that are still on the failed node. Affinity to these
        VMs does not keep this VM on that node.
    """
    target = state.nodes[new_vm.node]
    if (
        vm.image
        and vm.location.is_shared
        and new_vm.node != vm.node
        and not is_image_available(state, vm.image_sha256, vm.node)
    ):
        yield Objection(f"only node {vm.node} has the image {vm.image}", "node", is_hard=False)
    if not new_vm.returning_to and (why := replica_pool_blocker(state, vm, new_vm.node)):
        yield Objection(why, "node")
    general = placement.constraint_objections(state, new_vm, new_vm.node, following)
    cordoned = cordon_message(state, new_vm.node)
    for objection in general:
        if objection.reason == cordoned:
            # Let force override the cordon, because the replica's node may be the only node where
            # the VM can still run.
            yield Objection(f"node {new_vm.node} is cordoned", "node", is_hard=False)
        else:
            yield objection
    if why := start_blocker(new_vm, target, state.platforms):
        yield Objection(why, "node")
    verdict = check_networks(
        state, new_vm, state.nodes[vm.node], target, is_running=False, is_failover=True
    )
    for refusal in verdict.refusals:
        yield Objection(refusal.message, "node", is_hard=not refusal.forcible)
    if new_vm.spec.most_memory_mib > target.memory_mib:
        needs = f"VM {vm.name} needs {new_vm.spec.most_memory_mib} MiB of memory"
        yield Objection(f"{needs}, and node {target.name} has {target.memory_mib} MiB", "node")
    why = devices.node_blocker(state, new_vm, new_vm.node, is_failover=True)
    why = why or cpus.shortage(state, new_vm, new_vm.node, is_failover=True)
    if why and not vm.deleting:
        yield Objection(why, "node", is_hard=new_vm.power is Power.RUNNING)
    if why := capacity.compute_blocker(state, new_vm.node, new_vm):
        yield Objection(why, "node", is_hard=state.placement_rules.enforced)


def _failover_notes(
    state: ClusterState, vm: VmRecord, new_vm: VmRecord, replica: StandbyRecord
) -> Iterator[str]:
    """Yield notes on the differences and losses that the VM has on its new node."""
    yield from manual_failover_notes(state, vm)
    for other in newest_replicas(state, vm):
        if other.taken_at_ms > replica.taken_at_ms:
            unreachable_note = (
                ", which is unreachable" if unreachable_reason(state, other.node) else ""
            )
            yield f"a newer replica is on {other.node}{unreachable_note}"
    for disk in vm.spec.disks:
        if disk not in new_vm.spec.disks:
            source = "on a shared pool" if vm.location.is_shared else "in the replica"
            yield (
                f"volume {disk.volume} is not {source}: the volume is detached and stays on "
                f"{vm.node}"
            )
        elif not (disk.is_replicated or vm.location.is_shared):
            result = "the VM gets it blank"
            if state.volumes[disk.volume].uuid in replica.volumes:
                result = "the VM gets it blank, unless the replica still has it"
            yield (
                f"volume {disk.volume} is left out of replicas: {result}. Its data stays in the "
                f"old disk on {vm.node}"
            )
    if vm.kept_snapshots and not new_vm.kept_snapshots:
        names = ", ".join(snapshot.name for snapshot in vm.kept_snapshots)
        why = (
            "a volume is missing" if vm.location.is_shared else "replicas do not include snapshots"
        )
        yield f"{why}: the VM loses {names}"
    for stored in () if vm.location.is_shared else pools.disks_of(state, vm):
        pool = requested_after_failover(state, stored.requested_pool, replica)
        if pool != stored.requested_pool:
            yield (
                f"{stored.description} is now in {describe_pool(pool)}: request "
                f"{describe_pool(stored.requested_pool)} again to move it back"
            )
    yield from relocation_notes(state, vm, new_vm)


def relocation_notes(state: ClusterState, vm: VmRecord, new_vm: VmRecord) -> Iterator[str]:
    """Yield the notes that do not depend on where the VM's disks come from."""
    for old_disc, new_disc in (
        (vm.spec.cdrom, new_vm.spec.cdrom),
        (vm.spec.drivers, new_vm.spec.drivers),
    ):
        if old_disc != new_disc:
            yield f"no other node has the CD-ROM image {old_disc}: the disc is ejected"
    if vm.moving:
        yield f"the VM's migration ends (operation {vm.moving})"
    conflicts = conflicting_addresses(state, new_vm, new_vm.node)
    yield from check_networks(
        state,
        new_vm,
        state.nodes[vm.node],
        state.nodes[new_vm.node],
        used_addresses=conflicts,
        is_running=False,
    ).notes
