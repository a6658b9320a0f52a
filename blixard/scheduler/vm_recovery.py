"""From a state and the wish to recover a VM to the command that does it. Pure."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.command import INTEGRITY_LEVEL
from blixard.model.errors import BlixardError, Code
from blixard.model.record import VmRecord
from blixard.model.standby import StandbyRecord
from blixard.model.vm import Power
from blixard.model.vm_recovery import RecoverVm, VmRecovery
from blixard.scheduler import placement
from blixard.scheduler.networks import between, taken_at
from blixard.scheduler.placement import Objection
from blixard.scheduler.platform import why_not_started
from blixard.state import capacity
from blixard.state.cluster import ClusterState
from blixard.state.cordons import why_cordoned
from blixard.state.silence import why_unknown
from blixard.state.vm_recoveries import (
    as_recovered,
    has_shut_itself_down,
    newest,
    power_there,
    why_not_recovered,
)

_STARTED_UNSEEN = (
    "the guest was off when node {node} last answered, and the replica has all that it wrote until "
    "then. Later writes are lost only if it was started there since, as by 'vm start --alone'"
)


class Planned(NamedTuple):
    """The command, and what its caller is told."""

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
    """The recovery of a VM whose host is off, or else has lost its disk.

    :param node: whose copy to take; '' for the newest. An older one is taken by name alone.
    :param stays_off: whether the guest had shut itself down; None: as `state` says. A caller that
        stops the guest for the failover must find this out first.
    :raises BlixardError: why it cannot be; the field concerned is named.
    """
    if reason := why_not_recovered(state, vm, host_is_off=host_is_off):
        raise BlixardError(Code.FAILED_PRECONDITION, reason, field="name")
    if stays_off is None:
        stays_off = has_shut_itself_down(state, vm)
    stays_off = stays_off and state.level >= INTEGRITY_LEVEL
    copies = _copies(state, vm, node, host_is_off=host_is_off)
    candidates = []
    for copy in (one for one in copies if one.taken_at_ms == copies[0].taken_at_ms):
        new = as_recovered(state, vm, copy, power_there(vm, stays_off=stays_off))
        candidates.append((copy, new, list(_objections(state, vm, new))))
    refusals = []
    # Among replicas of the same age, force overrides an objection only if each node has one.
    for copy, new, against in sorted(candidates, key=lambda candidate: bool(candidate[2])):
        if refused := next((one for one in against if one.grave or not force), None):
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
        overridden = (f"overridden: {one.reason}" for one in against)
        notes = (*_notes(state, vm, new, copy), *overridden)
        current = bool(copy.at_rest) and copy.at_rest == vm.rest
        if current and host_is_off:
            notes = (*notes, _STARTED_UNSEEN.format(node=vm.node))
        off_since = current and not host_is_off
        return Planned(body, replace(told(new), notes=notes, off_since=off_since))
    older = ", ".join(one.node for one in copies[len(refusals) :])
    why = "; ".join(refusals) + (f". Other copies, taken by name, are on {older}" if older else "")
    raise BlixardError(Code.FAILED_PRECONDITION, why, field="node")


def told(vm: VmRecord) -> VmRecovery:
    """The recovery that has brought a VM to its node."""
    assert vm.recovery, "it had one"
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
    """Those that come into question, the best first. :raises BlixardError: where none does."""
    whole = newest(state, vm)
    if node and node not in state.nodes:
        why = f"there is no node {node} (nodes: {', '.join(sorted(state.nodes))})"
        raise BlixardError(Code.NOT_FOUND, why, field="node")
    if not whole:
        fenced = " --host-is-off" if host_is_off else ""
        why = (
            f"VM {vm.name} has no whole copy on another node. If it has a backup, restore that: "
            f"blixard vm backup restore {vm.name} --replace{fenced}"
        )
        raise BlixardError(Code.FAILED_PRECONDITION, why, field="name")
    if found := [one for one in whole if node in {"", one.node}]:
        return found
    where = ", ".join(one.node for one in whole)
    why = f"node {node} has no whole copy of VM {vm.name}: look on {where}"
    raise BlixardError(Code.FAILED_PRECONDITION, why, field="node")


def _objections(state: ClusterState, vm: VmRecord, new: VmRecord) -> Iterator[Objection]:
    """What speaks against the node of `new`. Its disk has room: the files are there."""
    there = state.nodes[new.node]
    general = placement.objections(state, new, new.node)
    cordoned = why_cordoned(state, new.node)
    for objection in general:
        if objection.reason == cordoned and state.level >= INTEGRITY_LEVEL:
            # The replica's node may be the only place where the VM can still run.
            yield Objection(f"node {new.node} is cordoned", "node", grave=False)
        elif objection.field != placement.ROOM:
            yield objection
    if why := why_not_started(new, there, state.platforms):
        yield Objection(why, "node")
    for refusal in between(new, state.nodes[vm.node], there, on=False).refusals:
        yield Objection(refusal.message, "node")
    if new.spec.most_memory_mib > there.memory_mib:
        needs = f"VM {vm.name} needs {new.spec.most_memory_mib} MiB"
        yield Objection(f"{needs}, and node {there.name} has {there.memory_mib}", "node")
    if why := capacity.why_no_memory(state, new.node, new):
        yield Objection(why, "node", grave=state.placement_rules.enforced)


def _notes(state: ClusterState, vm: VmRecord, new: VmRecord, copy: StandbyRecord) -> Iterator[str]:
    """What the VM does not have at its new node, and what is otherwise there."""
    for other in newest(state, vm):
        if other.taken_at_ms > copy.taken_at_ms:
            silent = ", which does not answer" if why_unknown(state, other.node) else ""
            yield f"a newer copy is on {other.node}{silent}"
    for disk in vm.spec.disks:
        if disk not in new.spec.disks:
            yield f"volume {disk.volume} is not in the copy: it is detached, and stays on {vm.node}"
    if vm.kept_snapshots:
        names = ", ".join(one.name for one in vm.kept_snapshots)
        yield f"snapshots are not in a copy: the VM no longer has {names}"
    for was, now in ((vm.spec.cdrom, new.spec.cdrom), (vm.spec.drivers, new.spec.drivers)):
        if was != now:
            yield f"no other node has the disc {was}: it is taken out of the drive"
    if vm.moving:
        yield f"its move ends (operation {vm.moving})"
    taken = taken_at(state, new, new.node)
    yield from between(
        new, state.nodes[vm.node], state.nodes[new.node], taken=taken, on=False
    ).notes
