"""What guests take of each node: an index, so that nobody adds up all VMs. Pure.

A guest counts where it is on, where it is on its way to, and at its VM's home, to which it returns:
at each of these once.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable
from operator import attrgetter
from typing import NamedTuple, TypeAlias

from msgspec import UNSET
from rpds import HashTrieMap, HashTrieSet

from blixard.model.operation import MigrationWay, OperationRecord
from blixard.model.record import VmRecord
from blixard.model.taken import taken_of_host
from blixard.model.vm import Power, VmState

Operations: TypeAlias = "HashTrieMap[str, OperationRecord]"


class Load(NamedTuple):
    """`due_mib` and `due_vcpus` are the part that is kept for guests that return to the node, and
    are not on their way yet. `off_mib` is what its VMs that are off would take: nobody keeps it.

    `awaited` are the UUIDs of VMs whose files are not all there yet.
    """

    memory_mib: int = 0
    vcpus: int = 0
    due_mib: int = 0
    due_vcpus: int = 0
    off_mib: int = 0
    awaited: HashTrieSet[str] = HashTrieSet()


Loads: TypeAlias = "HashTrieMap[str, Load]"
"""Name of a node -> what is taken there; nodes where nothing is are left out."""

NOTHING = Load()
_S = VmState
_OFF = frozenset({_S.CREATING, _S.STOPPED, _S.FAILED, _S.DELETING})
_DECIDING = attrgetter(
    "node", "home", "moving", "power", "deleting", "settled", "report", "reverting_to",
    "kept_snapshots", "spec.vcpus", "spec.memory_mib",
)  # fmt: skip
"""All that `held` reads of a VM."""


def is_on(vm: VmRecord, operations: Operations) -> bool:
    """Whether a VM's guest is on or about to be: what its host has to have room for."""
    if vm.report.state not in _OFF:
        return True
    if vm.power is not Power.STOPPED and not vm.deleting:
        if not vm.settled or vm.report.state is _S.CREATING:
            return True
        one = None if vm.moving is UNSET else operations.get(vm.moving)
        return one is not None and one.way is MigrationWay.RESTART  # off for its move alone
    return False


def held(vm: VmRecord, operations: Operations) -> dict[str, Load]:
    """What a VM takes, by node."""
    if vm.moving is UNSET and vm.home in {UNSET, vm.node} and vm.report.state is not _S.CREATING:
        return {vm.node: _there(vm, on=is_on(vm, operations))}  # most of them
    one = None if vm.moving is UNSET else operations.get(vm.moving)
    nodes = {vm.node} if one is None else {vm.node, one.target}
    waits = () if one is None or one.target == vm.node else (one.target,)
    if vm.report.state is _S.CREATING:
        waits = (*waits, vm.node)
    if not is_on(vm, operations):
        found = {**dict.fromkeys(waits, NOTHING), vm.node: _there(vm, on=False)}
    else:
        takes = _there(vm, on=True)
        found = dict.fromkeys(nodes, takes)
        if vm.home is not UNSET and vm.home not in nodes:
            found[vm.home] = takes._replace(due_mib=takes.memory_mib, due_vcpus=takes.vcpus)
    for node in waits:
        found[node] = found[node]._replace(awaited=HashTrieSet([vm.uuid]))
    return found


def is_unchanged(old: VmRecord, new: VmRecord) -> bool:
    """Whether `held` surely says the same of both. Most changes are such, and this costs less."""
    return bool(_DECIDING(old) == _DECIDING(new))


def _there(vm: VmRecord, *, on: bool) -> Load:
    vcpus, memory_mib = taken_of_host(vm)
    return Load(memory_mib, vcpus) if on else Load(off_mib=memory_mib)


def index(vms: Iterable[VmRecord], operations: Operations) -> Loads:
    """The index of these VMs."""
    sums: dict[str, list[Load]] = defaultdict(list)
    for vm in vms:
        for node, load in held(vm, operations).items():
            sums[node].append(load)
    return HashTrieMap({node: _sum(loads) for node, loads in sums.items()})


def _sum(loads: list[Load]) -> Load:
    return Load(
        memory_mib=sum(load.memory_mib for load in loads),
        vcpus=sum(load.vcpus for load in loads),
        due_mib=sum(load.due_mib for load in loads),
        due_vcpus=sum(load.due_vcpus for load in loads),
        off_mib=sum(load.off_mib for load in loads),
        awaited=HashTrieSet(uuid for load in loads for uuid in load.awaited),
    )


def moved(loads: Loads, old: dict[str, Load], new: dict[str, Load]) -> Loads:
    """The index once a VM takes `new` instead of `old`, each as `held` says."""
    if old == new:
        return loads
    for node in old | new:
        less, more = old.get(node, NOTHING), new.get(node, NOTHING)
        if less == more:
            continue
        have = loads.get(node, NOTHING)
        awaited = have.awaited
        if less.awaited != more.awaited:  # of one VM
            awaited = awaited.update(more.awaited)
            for uuid in less.awaited.difference(more.awaited):
                awaited = awaited.remove(uuid)
        sums = Load(
            memory_mib=have.memory_mib - less.memory_mib + more.memory_mib,
            vcpus=have.vcpus - less.vcpus + more.vcpus,
            due_mib=have.due_mib - less.due_mib + more.due_mib,
            due_vcpus=have.due_vcpus - less.due_vcpus + more.due_vcpus,
            off_mib=have.off_mib - less.off_mib + more.off_mib,
            awaited=awaited,
        )
        loads = loads.discard(node) if sums == NOTHING else loads.insert(node, sums)
    return loads
