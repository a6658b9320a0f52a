"""Finds guests on the wrong node, and disks without a record. Pure."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from itertools import product

from blixard.model.problem import Problem, ProblemKind, Severity
from blixard.model.replicated.records import VmRecord
from blixard.services.problems.facts import Facts
from blixard.services.problems.text import join_names
from blixard.state.indexes.node_load import is_on
from blixard.state.pools.disks import disks_of, is_shared
from blixard.state.pools.orphans import expected_in, is_misplaced
from blixard.state.vm.lost_disks import lost_disks


def misplaced_guests(facts: Facts) -> Iterator[Problem]:
    """Report the VMs whose guest runs on a node other than the VM's own."""
    state, nodes_by_vm = facts.state, defaultdict(list)
    for node, observed in facts.observations.items():
        for uuid in observed.misplaced_guests:
            if is_misplaced(state, uuid, node):
                nodes_by_vm[uuid].append(node)
    for uuid, nodes in nodes_by_vm.items():
        vm, where = state.vms[uuid], join_names(nodes)
        remedy = f"on {where}, run 'virsh shutdown {uuid}'. "
        if all(disk.location.is_shared for disk in disks_of(state, vm)):
            remedy += f"Once that guest is off, run 'blixard vm start {vm.name}'"
        else:
            remedy += (
                "That guest's local disks may be the newest: see "
                "docs/operations/disaster-recovery.md"
            )
        yield Problem(
            kind=ProblemKind.GUEST_ON_WRONG_NODE,
            subject=f"vm/{vm.name}",
            severity=Severity.CRITICAL,
            summary=f"VM {vm.name} belongs to {vm.node}, but a guest of the VM runs on {where}",
            detail=f"a second guest may run on {vm.node}" if is_on(vm, state.operations) else "",
            remedy=remedy,
            tenant=vm.owner,
        )


def orphaned_disks(facts: Facts) -> Iterator[Problem]:
    """Report the pools that hold disks without a record."""
    uuids_by_pool = defaultdict(set)
    for entry in {entry for seen in facts.observations.values() for entry in seen.orphaned_disks}:
        pool, _, uuid = entry.partition("/")
        uuids_by_pool[pool].add(uuid)
    for pool, uuids in uuids_by_pool.items():
        if pool in facts.state.pools and (orphans := uuids - expected_in(facts.state, pool)):
            yield Problem(
                kind=ProblemKind.ORPHANED_DISKS,
                subject=f"pool/{pool}",
                severity=Severity.WARNING,
                summary=f"pool {pool} has disks that belong to no VM or volume",
                detail=join_names(orphans),
                remedy=f"adopt or delete the disks that 'blixard unused list --pool {pool}' shows",
            )


def survivor_advice(facts: Facts, vm: VmRecord) -> str:
    """Return how to get a lost disk back that a node has seen elsewhere; otherwise ''."""
    lost = [disk for disk in disks_of(facts.state, vm) if disk.ref.volume in lost_disks(vm)]
    for node, observed in sorted(facts.observations.items()):
        for disk, pool in product(lost, facts.state.pools):
            if f"{pool}/{disk.ref.uuid}" not in observed.orphaned_disks:
                continue
            if is_shared(facts.state, pool):
                command = f"blixard unused adopt {disk.ref.uuid} --node {node} --name {disk.name}"
                return f"{disk.description} is in pool {pool}: run '{command}'"
            if disk.location.pool and node != disk.node:
                command = f"blixard unused list --node {node}"
                return f"pool {pool} on {node} has a copy of {disk.description}: see '{command}'"
        if vm.uuid in observed.misplaced_domains:
            return (
                f"node {node} has a domain of the VM, whose disks may be newer than any backup: "
                "see docs/operations/disaster-recovery.md"
            )
    return ""
