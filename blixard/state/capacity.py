"""The rules for how full nodes may be, and what each has left.

What a command adds to a node is seen by comparing the state after it with the one before: so there
is one rule for all that takes room.
"""

from __future__ import annotations

import re
from collections.abc import Iterator

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model import command as c
from blixard.model.errors import Code
from blixard.model.placement import NodeLoad, PlacementRules
from blixard.model.record import NodeRecord, VmRecord
from blixard.model.taken import Taken, taken_of_host
from blixard.model.volume import MIB
from blixard.state import loads
from blixard.state.cluster import ClusterState
from blixard.state.outcome import Refused
from blixard.state.scope import ScopedState

Step = tuple[ClusterState, str]

_SUM = re.compile(r"\b\d+ are taken\b")


def load(state: ClusterState, node: str) -> NodeLoad:
    """What is taken on a node, and the most that may be. Nothing for who sees some tenants."""
    if isinstance(state, ScopedState):
        return NodeLoad()
    record, room = state.nodes.get(node), state.rooms.get(node)
    most = Taken(0, 0) if record is None else most_of(state.placement_rules, record)
    has = state.loads.get(node, loads.NOTHING)
    return NodeLoad(
        memory_mib=has.memory_mib,
        most_memory_mib=most.memory_mib,
        vcpus=has.vcpus,
        most_vcpus=most.vcpus,
        disk_mib=0 if room is None else room.disk_mib,
        free_disk_mib=0 if room is None else room.free_mib,
    )


def why_no_room(state: ClusterState, node: str, vm: VmRecord, *, on: bool | None = None) -> str:
    """Why a node has no room for a VM as it is in `vm`, in words; '' where it has.

    What the node keeps for that VM already does not count against it.

    :param on: whether its guest is to be on there; None: as its record has it.
    """
    reason, _ = next(_objections(state, node, vm, on=on), ("", ""))
    return quiet(reason) if isinstance(state, ScopedState) else reason


def why_no_memory(state: ClusterState, node: str, vm: VmRecord) -> str:
    """As why_no_room, for a VM whose files are there: its memory and its CPUs alone count."""
    found = _objections(state, node, vm, on=None)
    reason = next((reason for reason, kind in found if kind != "disk"), "")
    return quiet(reason) if isinstance(state, ScopedState) else reason


def quiet(reason: str) -> str:
    """Why there is no room, as it is told to who may not know how much other tenants have."""
    return _SUM.sub("too much is taken", reason)


def check(before: ClusterState, after: ClusterState, body: c.Body) -> None:
    """Judge what a command has made of the state.

    Whoever places a VM has seen to it that it fits: if it does not, others were faster, and there
    may be room elsewhere.

    :raises Refused: CONFLICT where that is so, and RESOURCE_EXHAUSTED for any other command that
        takes more of a node than there is.
    """
    placed = isinstance(body, (c.CreateVm, c.ImportVm, c.BeginMigration))
    if not placed and after.loads is before.loads:
        return
    code = Code.CONFLICT if placed else Code.RESOURCE_EXHAUSTED
    again = isinstance(body, c.ChangeVm) and body.again is True
    if before.placement_rules.enforced and not again:
        for reason, kind in _lacking(before, after, body):
            raise Refused(code, reason, field=_field(body, kind))


def warnings(before: ClusterState, after: ClusterState, body: c.Body) -> tuple[str, ...]:
    """What a command has taken of a node that it does not have, where that is not refused."""
    if before.placement_rules.enforced or before.level < c.PLACEMENT_LEVEL:
        return ()
    return tuple(reason for reason, _ in _lacking(before, after, body))


def fitting(state: ClusterState) -> PlacementRules:
    """The rules of a cluster that had none: all VMs that there are can be on, and who makes more is
    only warned.
    """
    rules = PlacementRules(enforced=False)
    sums: dict[str, Taken] = {}
    for vm in state.vms.values():
        size = taken_of_host(vm)
        one = None if vm.moving is UNSET else state.operations.get(vm.moving)
        for name in {vm.node} if one is None else {vm.node, one.target}:
            vcpus, memory_mib = sums.get(name, (0, 0))
            sums[name] = Taken(vcpus + size.vcpus, memory_mib + size.memory_mib)
    nodes = [(state.nodes[name], sizes) for name, sizes in sums.items() if name in state.nodes]
    small = (node.memory_mib // 2 for node, _ in nodes)
    rules = replace(rules, host_memory_mib=min([rules.host_memory_mib, *small]))
    memory, cpus = [rules.memory_per_mille], [rules.cpus_per_mille]
    for node, sizes in nodes:
        if node.memory_mib:
            memory.append(_per_mille(sizes.memory_mib, node.memory_mib - rules.host_memory_mib))
        if node.cpus:
            cpus.append(_per_mille(sizes.vcpus, node.cpus))
    return replace(rules, memory_per_mille=max(memory), cpus_per_mille=max(cpus))


def _per_mille(part: int, whole: int) -> int:
    """Rounded up."""
    return -(-part * 1000 // whole)


def _lacking(before: ClusterState, after: ClusterState, body: c.Body) -> Iterator[tuple[str, str]]:
    """What a command takes more of a node than there is, each in words and as its kind."""
    match body:
        case c.CreateVm() | c.ImportVm():
            uuid = body.vm.uuid
        case c.ChangeVm() | c.RevertVm():
            uuid = body.uuid
        case c.BeginMigration():
            uuid = body.operation.vm
        case _:
            return
    vm, old = after.vms.get(uuid), before.vms.get(uuid)
    if vm is None:
        return
    node = body.operation.target if isinstance(body, c.BeginMigration) else vm.node
    has = _takes(before, old, node)
    takes = _takes(after, vm, node)
    grown = {
        "memory": takes.memory_mib > has.memory_mib,
        "vcpus": takes.vcpus > has.vcpus,
        "disk": old is None or node != old.node,
    }
    known = replace(before, operations=after.operations)  # what a move brings is in its own
    for reason, kind in _objections(known, node, vm, on=None):
        if grown[kind]:
            yield reason, kind


def _field(body: c.Body, kind: str) -> str:
    """The field of a request that asks too much."""
    match body:
        case c.BeginMigration():
            return "target_node_id"
        case c.RevertVm():
            return "snapshot"
        case _:
            return {"memory": "spec.memory_mib", "vcpus": "spec.vcpus"}.get(kind, "spec.image")


def _takes(state: ClusterState, vm: VmRecord | None, node: str) -> Taken:
    """What a VM takes of a node that its guest is on, or on its way to."""
    if vm is None or not loads.is_on(vm, state.operations):
        return Taken(0, 0)
    one = None if vm.moving is UNSET else state.operations.get(vm.moving)
    there = node == vm.node or (one is not None and node == one.target)
    return taken_of_host(vm) if there else Taken(0, 0)


def _objections(
    state: ClusterState, node: str, vm: VmRecord, *, on: bool | None
) -> Iterator[tuple[str, str]]:
    """What a node lacks for a VM, each in words and as its kind."""
    record = state.nodes.get(node)
    if record is None:
        yield f"there is no node {node}", "memory"
        return
    old = state.vms.get(vm.uuid)
    own = loads.NOTHING
    if old is not None:
        own = loads.held(old, state.operations).get(node, loads.NOTHING)
    if loads.is_on(vm, state.operations) if on is None else on:
        rules, has = state.placement_rules, state.loads.get(node, loads.NOTHING)
        if vm.home == node:  # of those that return to it, the first one has the room
            has, own = _without_due(has), _without_due(own)
        most, needs = most_of(rules, record), taken_of_host(vm)
        taken = has.memory_mib - own.memory_mib
        if taken + needs.memory_mib > most.memory_mib:
            yield (
                f"node {node} gives its guests {most.memory_mib} MiB: {taken} are taken, VM "
                f"{vm.name} needs {needs.memory_mib}",
                "memory",
            )
        taken = has.vcpus - own.vcpus
        if record.cpus and taken + needs.vcpus > most.vcpus:
            yield (
                f"node {node} gives its guests {most.vcpus} virtual CPUs: {taken} are taken, VM "
                f"{vm.name} needs {needs.vcpus}",
                "vcpus",
            )
    if reason := why_no_disk(state, node, vm):
        yield reason, "disk"


def why_no_disk(state: ClusterState, node: str, vm: VmRecord, *, brings: int = 0) -> str:
    """Why a node's disk has no room for the files of a VM, in words; '' where it has.

    :param brings: how many bytes would be copied there, beside images that the node lacks.
    """
    room = state.rooms.get(node)
    if room is None:
        return ""
    spare = room.disk_mib * state.placement_rules.free_disk_per_mille // 1000
    awaited, files = _files(state, node, vm, brings)
    free = max(room.free_mib - spare - awaited, 0)
    if files <= free:
        return ""
    return (
        f"the disk of node {node} has {free} MiB for more: the files of VM {vm.name} need {files}"
    )


def _without_due(load: loads.Load) -> loads.Load:
    """What is taken by guests that are on a node, or on their way there."""
    return load._replace(
        memory_mib=load.memory_mib - load.due_mib, vcpus=load.vcpus - load.due_vcpus
    )


def most_of(rules: PlacementRules, node: NodeRecord) -> Taken:
    """What the guests of a node may have."""
    own_mib = min(rules.host_memory_mib, node.memory_mib)
    return Taken(
        node.cpus * rules.cpus_per_mille // 1000,
        (node.memory_mib - own_mib) * rules.memory_per_mille // 1000,
    )


def _files(state: ClusterState, node: str, vm: VmRecord, brings: int) -> tuple[int, int]:
    """How much of a node's disk the files will take that are on their way there, and those of a VM
    beyond that, in MiB. An image that several VMs wait for comes once.
    """
    images: dict[str, int] = {}
    moved = 0
    for uuid in state.loads.get(node, loads.NOTHING).awaited:
        if uuid != vm.uuid and (other := state.vms.get(uuid)) is not None:
            images |= _missing_images(state, node, other)
            moved += _to_move(state, node, other)
    for uuid in state.holdings.get(node, ()):
        other = state.vms[uuid]
        if uuid != vm.uuid and (one := other.standby_on(node)) is not None and not one.is_whole:
            images |= _missing_images(state, node, other)
            moved += one.size_bytes
    own = _missing_images(state, node, vm)
    more = sum(size for sha256, size in own.items() if sha256 not in images)
    return _mib(sum(images.values()) + moved), _mib(more + brings + _to_move(state, node, vm))


def _missing_images(state: ClusterState, node: str, vm: VmRecord) -> dict[str, int]:
    """The size in bytes of each content that a VM needs and a node lacks."""
    found = ((sha256, state.images.get(key)) for key, sha256 in vm.images)
    return {
        sha256: image.size_bytes
        for sha256, image in found
        if image is not None and node not in image.holders
    }


def _to_move(state: ClusterState, node: str, vm: VmRecord) -> int:
    """How many bytes of a VM that moves are still to come, as far as its source has said."""
    one = None if vm.moving is UNSET else state.operations.get(vm.moving)
    if one is None or one.target != node or vm.node == node:
        return 0
    return max(one.progress.bytes_total - one.progress.bytes_done, 0)


def _mib(size_bytes: int) -> int:
    return -(-size_bytes // MIB)


def set_rules(state: ClusterState, command: c.Command, body: c.SetPlacementRules) -> Step:
    """Say anew how full nodes may be."""
    return replace(state, placement_rules=body.rules), "placement"


def report_room(state: ClusterState, command: c.Command, body: c.ReportRoom) -> Step:
    """Keep how much of a node's disk is free."""
    return replace(state, rooms=state.rooms.insert(body.room.node, body.room)), body.room.node


def itself(state: ClusterState, command: c.Command, body: c.ReportRoom) -> None:
    """:raises Refused: PERMISSION_DENIED for the disk of another node."""
    if body.room.node != command.proposer:
        raise Refused(Code.PERMISSION_DENIED, "a node tells only of its own disk")
