"""Which nodes keep the standby copies of a VM. Pure.

A holder stays one as long as no other node would be better for a reason that matters: a copy costs
a whole disk's transfer.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterator
from typing import NamedTuple

from msgspec import UNSET

from blixard.model.errors import BlixardError
from blixard.model.record import VmRecord
from blixard.model.standby import FULL
from blixard.model.volume import MIB
from blixard.scheduler.disks import check_at_hand
from blixard.scheduler.placement import why_not_labelled
from blixard.scheduler.platform import why_not_started
from blixard.state import capacity
from blixard.state.cluster import ClusterState
from blixard.state.silence import silent_since, why_unknown

SILENT_MS = 600_000
"""A holder that has not answered for so long is replaced; a reboot takes less."""
_PLACE = ("region", "zone")
"""The labels of a node that say what it may fail together with."""
_REASONS_SHOWN = 3


class _Rank(NamedTuple):
    """Of a node as the next holder; the least is the best."""

    unfit: bool
    in_its_zone: bool
    in_a_holders_zone: bool
    not_whole: bool
    new: bool
    cordoned: bool
    no_memory: bool
    holds: int
    drawn: bytes


def holders(state: ClusterState, vm: VmRecord, *, size_bytes: int, now_ms: int) -> tuple[str, ...]:
    """The nodes that are to have a copy now: those that were chosen, then those that they replace.

    These keep theirs until as many of the chosen ones are whole as the VM is to have.

    :param size_bytes: what a new copy would take.
    """
    wanted = vm.spec.protect.copies
    chosen = _kept(state, vm, now_ms) or _chosen(state, vm, size_bytes, now_ms)
    whole = [one.node for one in vm.kept_standbys if one.is_whole and one.node != vm.node]
    lacking = wanted - sum(node in whole for node in chosen)
    return (*chosen, *[node for node in whole if node not in chosen][:lacking])


def remark(state: ClusterState, vm: VmRecord) -> str:
    """In what the places of a VM's copies fall short, in words; '' where they do not."""
    nodes = [one.node for one in vm.kept_standbys]
    if len(nodes) < vm.spec.protect.copies:
        others = (node for node in sorted(state.nodes) if node != vm.node and node not in nodes)
        reasons = _reasons(state, vm, others)
        if reasons is None:
            return ""  # its node is about to choose one
        more = "no other node" if not nodes else "no further node"
        return f"{more} can keep a copy" + (f": {'; '.join(reasons)}" if reasons else "")
    here = _place(state, vm.node)
    near = [node for node in nodes if _place(state, node) == here]
    if not near:
        return ""
    if not any(here) and _has_one_zone(state):
        return "the nodes have no zones, so the copies may fail together with the VM"
    return f"{', '.join(near)} is in the same zone as {vm.node}, and may fail together with it"


def _reasons(state: ClusterState, vm: VmRecord, nodes: Iterator[str]) -> list[str] | None:
    """Why the first of these nodes cannot keep a copy; None where one of those can."""
    found = []
    for node, _ in zip(nodes, range(_REASONS_SHOWN), strict=False):
        size = max((one.size_bytes for one in vm.kept_standbys), default=0)
        if not (why := _why_not(state, vm, node, size, state.clock_ms)):
            return None
        found.append(why)
    return found


def _kept(state: ClusterState, vm: VmRecord, now_ms: int) -> list[str]:
    """The holders, where no other node has to be looked at; else none."""
    nodes = [one.node for one in vm.kept_standbys]
    places = {_place(state, node) for node in (vm.node, *nodes)}
    if len(nodes) != vm.spec.protect.copies:
        return []
    if len(places) <= len(nodes) and not _has_one_zone(state):
        return []
    return [] if any(_why_not(state, vm, node, 0, now_ms) for node in nodes) else nodes


def _chosen(state: ClusterState, vm: VmRecord, size_bytes: int, now_ms: int) -> list[str]:
    if not vm.spec.protect.copies:
        return []
    here, ranks = _place(state, vm.node), {}
    for node in state.nodes:
        has = vm.standby_on(node)
        unfit = node == vm.node or bool(_why_not(state, vm, node, size_bytes, now_ms))
        if unfit and (has is None or node == vm.node):
            continue
        ranks[node] = _Rank(
            unfit=unfit,
            in_its_zone=_place(state, node) == here,
            in_a_holders_zone=False,
            not_whole=has is None or not has.is_whole,
            new=has is None,
            cordoned=node in state.cordons,
            no_memory=has is None and bool(capacity.why_no_room(state, node, vm, on=True)),
            holds=len(state.holdings.get(node, ())),
            drawn=hashlib.sha256(f"{vm.uuid}/{node}".encode()).digest(),
        )
    chosen: list[str] = []
    while ranks and len(chosen) < vm.spec.protect.copies:
        chosen.append(min(ranks, key=ranks.__getitem__))
        taken = _place(state, chosen[-1])
        ranks = {
            node: rank._replace(in_a_holders_zone=True) if _place(state, node) == taken else rank
            for node, rank in ranks.items()
            if node != chosen[-1]
        }
    return chosen


def _why_not(state: ClusterState, vm: VmRecord, node: str, size_bytes: int, now_ms: int) -> str:
    """Why a node is no good place for a copy. Who has one is judged more leniently."""
    has, since = vm.standby_on(node), silent_since(state, node)
    if since and (has is None or now_ms - since >= SILENT_MS):
        return why_unknown(state, node)
    if why := _why_not_run(state, vm, node):
        return why
    if has is not None and not has.error.startswith(FULL):
        return ""  # a disk that is nearly full is no reason while the changes still arrive
    needed = has.size_bytes if has else size_bytes
    return _why_no_replica_disk(state, node, needed) or capacity.why_no_disk(
        state, node, vm, brings=needed
    )


def _why_no_replica_disk(state: ClusterState, node: str, needed_bytes: int) -> str:
    """Why a replica does not fit, if the node keeps replicas on a separate file system."""
    room = state.rooms.get(node)
    if room is None or room.replica_disk is UNSET:
        return ""
    size_mib, free_mib = room.replica_disk
    free_mib = max(free_mib - size_mib * state.placement_rules.free_disk_per_mille // 1000, 0)
    if needed_bytes < free_mib * MIB:
        return ""
    return f"the replica disk of node {node} has only {free_mib} MiB available"


def _why_not_run(state: ClusterState, vm: VmRecord, node: str) -> str:
    """Why the VM could never be started there."""
    there = state.nodes[node]
    if vm.spec.most_memory_mib > there.memory_mib:
        return f"node {node} has {there.memory_mib} MiB, the VM needs {vm.spec.most_memory_mib}"
    for nic in vm.spec.nics:
        if nic.network not in there.all_networks:
            return f"there is no network {nic.network} on node {node}"
    try:
        for key, _ in vm.images:
            if (image := state.images.get(key)) is not None:
                check_at_hand(state, image, node, "")
    except BlixardError as error:
        return error.message
    return why_not_labelled(state, vm, node) or why_not_started(vm, there, state.platforms)


def _has_one_zone(state: ClusterState) -> bool:
    return len({_place(state, node) for node in state.nodes}) == 1


def _place(state: ClusterState, node: str) -> tuple[str, ...]:
    labels = state.nodes[node].labels if node in state.nodes else {}
    return tuple(labels.get(key, "") for key in _PLACE)
