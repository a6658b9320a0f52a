"""A model check of failovers and of returns to old disks, on the real rules and planners.

The VM has a root disk and a volume, which a node moves one at a time. Each promotion of a replica
begins a new *lineage* of data. A node acts on the newest state that it has applied, which may be
outdated, and a return may be committed long after it was planned.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from functools import lru_cache
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from blixard.hypervisor.disks.old_disks import kept_path
from blixard.hypervisor.fake.domains import FACTS
from blixard.hypervisor.host.layout import Layout
from blixard.model.errors import BlixardError
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import VmRecord, VmReport
from blixard.model.vm import DiskSpec, Power, VmState
from blixard.model.volume import VolumeRecord
from blixard.reconcile.vm import promote_replica
from blixard.scheduler.replication.failover import plan_failover
from blixard.scheduler.replication.old_disk_return import plan_return
from blixard.state.cluster import ClusterState
from blixard.state.liveness import unreachable_since
from blixard.state.tables import vms as vm_table
from tests.system.sim.model_check import InvariantError, ModelCheck
from tests.system.sim.moves.cluster import NODES, VM, States, first_state

_DISKS = ("", "data")
_IDLE = -1
"""Stands for any state in which a node has no work."""
_IN_USE = ""
"""The place of the files at the VM's own paths. Any other place is the ID of an old disk."""


class Host(NamedTuple):
    """`known` is the state that the node has applied; 0 while the host is off.

    Each file is a place, a disk's name and a lineage.
    """

    known: int
    files: frozenset[tuple[str, str, int]] = frozenset()
    runs_guest: bool = False

    def at(self, place: str) -> dict[str, int]:
        """Return the lineage of each disk in a place."""
        return {disk: lineage for where, disk, lineage in self.files if where == place}

    def is_whole(self, place: str) -> bool:
        """Return whether a place has all disks, from one lineage."""
        return len(self.at(place)) == len(_DISKS) and len(set(self.at(place).values())) == 1

    def with_one_moved(self, source: str, target: str) -> Host:
        """Rename one file."""
        disk, lineage = min(self.at(source).items())
        if disk in self.at(target):
            raise InvariantError("a disk would overwrite another disk")
        files = self.files - {(source, disk, lineage)} | {(target, disk, lineage)}
        return self._replace(files=files)


class World(NamedTuple):
    """`events` more requests or power losses may occur. `proposed` is not committed yet."""

    log: int
    hosts: tuple[Host, ...]
    events: int
    proposed: c.ReturnToOldDisk | None = None

    def with_host(self, node: int, host: Host) -> World:
        """Replace one host."""
        return self._replace(hosts=(*self.hosts[:node], host, *self.hosts[node + 1 :]))


class OldDiskSearch(ModelCheck[World]):
    """Begins when the VM runs on n2 after a failover, and n1 has its old disk."""

    def __init__(self, events: int) -> None:
        self._states = States(_first_state())
        self._requests = lru_cache(maxsize=None)(lambda log: list(self._planned_requests(log)))
        log, files = self._states.first, frozenset((_IN_USE, disk, 0) for disk in _DISKS)
        world = self._power_off(World(log, (Host(log, files), Host(_IDLE), Host(_IDLE)), events), 0)
        failover = c.RecoverVm(uuid=VM, expect_revision=1, node="n2", host_is_off=True)
        world = self._commit(world, 0, failover)
        while not self.is_terminal(world):
            world = next(after for _, _, after in self.transitions(world) if after != world)
        super().__init__(world)

    def transitions(self, world: World) -> Iterator[tuple[bool, str, World]]:
        for node, name in enumerate(NODES):
            for label, after in self._node_steps(world, node):
                yield True, f"{name} {label}", after
        if world.proposed is not None:
            after = self._commit(world._replace(proposed=None), 0, world.proposed)
            yield True, "the return reaches the log", after
        if not world.events:
            return
        world = world._replace(events=world.events - 1)
        node = NODES.index(self._states[world.log].vms[VM].node)
        if world.hosts[node].known:
            yield False, f"{NODES[node]} loses its power", self._power_off(world, node)
        for label, body in self._requests(world.log):
            if not isinstance(body, c.ReturnToOldDisk):
                yield (
                    False,
                    label,
                    world._replace(log=self._states.after_request(world.log, body)[0]),
                )
            elif world.proposed is None:
                yield False, label, world._replace(proposed=body)

    def violation(self, world: World) -> str:
        state = self._states[world.log]
        if sum(host.runs_guest for host in world.hosts) > 1:
            return "the VM runs twice"
        for name, host in zip(NODES, world.hosts, strict=True):
            if host.runs_guest and not host.is_whole(_IN_USE):
                return f"the guest on {name} has mixed or missing disks"
            if any(place and place not in state.old_disks for place, _, _ in host.files):
                return f"{name} has files without a record"
        for old in state.old_disks.values():
            is_at_rest = not old.awaited and old.id != state.vms[VM].returning_to
            if is_at_rest and not world.hosts[NODES.index(old.node)].is_whole(old.id):
                return "an old disk is incomplete"
        return ""

    def is_terminal(self, world: World) -> bool:
        state = self._states[world.log]
        is_awaited = any(old.awaited for old in state.old_disks.values())
        return state.vms[VM].settled and not (is_awaited or world.proposed)

    def _planned_requests(self, log: int) -> Iterator[tuple[str, c.Body]]:
        """The operator is truthful about the host's power, but does not wait for a guest's stop."""
        state = self._states[log]
        vm = state.vms[VM]
        is_off = bool(unreachable_since(state, vm.node))
        power = Power.RUNNING if vm.power is Power.STOPPED else Power.STOPPED
        change = c.ChangeVm(uuid=VM, expect_revision=vm.revision, spec=vm.spec, power=power)
        yield f"the operator wants the VM {power}", change
        if is_off:
            with suppress(BlixardError):
                failover = plan_failover(state, vm, node="", host_is_off=True, force=True)
                yield "the operator fails the VM over", failover.body
        for key in sorted(state.old_disks):
            with suppress(BlixardError):
                plan = plan_return(state, vm, key, host_is_off=is_off, force=True, starts=True)
                yield f"the operator proposes the return to {key}", plan.body

    def _node_steps(self, world: World, node: int) -> Iterator[tuple[str, World]]:
        host, name = world.hosts[node], NODES[node]
        if not host.known:
            world = self._commit(world, 0, c.NoteSilence(node=name, silent=False))
            yield "boots", self._caught_up(world, node)
            return
        yield "catches up", self._caught_up(world, node)
        if host.known == _IDLE:
            return
        state = self._states[host.known]
        for key in self._awaited(host.known, node):
            if host.at(_IN_USE):
                moved = host.with_one_moved(_IN_USE, key)._replace(runs_guest=False)
                yield f"sets a file aside in {key}", world.with_host(node, moved)
            else:
                layout = Layout(Path("/data"))
                paths = tuple(str(kept_path(layout, key, disk)) for disk in sorted(host.at(key)))
                yield (
                    f"reports {key}",
                    self._report(world, node, c.ReportOldDisk(id=key, paths=paths)),
                )
        if state.vms[VM].node == name and not promote_replica.has_old_files(state, VM, name):
            yield from self._worker_steps(world, node, state.vms[VM])

    def _worker_steps(self, world: World, node: int, vm: VmRecord) -> Iterator[tuple[str, World]]:
        host, should_run = world.hosts[node], vm.power is Power.RUNNING
        if vm.returning_to and host.at(vm.returning_to):
            moved = host.with_one_moved(vm.returning_to, _IN_USE)
            yield "puts a file back", world.with_host(node, moved)
        elif vm.recovering and not vm.returning_to and not host.at(_IN_USE):
            files = host.files | {(_IN_USE, disk, vm.permit_epoch) for disk in _DISKS}
            yield "promotes its replica", world.with_host(node, host._replace(files=files))
        elif vm.recovering:
            finish = c.FinishRecovery(uuid=VM, epoch=vm.permit_epoch, copy_at_ms=0)
            yield "finishes the failover", self._report(world, node, finish)
        elif host.runs_guest != should_run:
            changed = host._replace(runs_guest=should_run)
            yield f"makes the guest {vm.power}", world.with_host(node, changed)
        elif not vm.settled:
            report = VmReport(state=VmState(vm.power.value), power_generation=vm.power_generation)
            yield "reports the guest", self._report(world, node, c.ReportVm(uuid=VM, report=report))

    def _awaited(self, log: int, node: int) -> list[str]:
        disks = self._states[log].old_disks.values()
        return sorted(old.id for old in disks if old.node == NODES[node] and old.awaited)

    def _caught_up(self, world: World, node: int) -> World:
        has_work = self._states[world.log].vms[VM].node == NODES[node] or self._awaited(
            world.log, node
        )
        known = world.log if has_work else _IDLE
        return world.with_host(node, world.hosts[node]._replace(known=known))

    def _power_off(self, world: World, node: int) -> World:
        world = world.with_host(node, Host(0, world.hosts[node].files))
        return self._commit(world, 0, c.NoteSilence(node=NODES[node], silent=True))

    def _report(self, world: World, node: int, body: c.Body) -> World:
        return self._caught_up(self._commit(world, node, body), node)

    def _commit(self, world: World, node: int, body: c.Body) -> World:
        return world._replace(log=self._states.after(world.log, node, body).state)


def _first_state() -> ClusterState:
    state = first_state(replicas=True)
    for node in state.nodes.values():
        capable = replace(node, offer=FACTS.offer)
        state = vm_table.with_nodes(state, state.nodes.insert(node.name, capable))
    vm, volume = state.vms[VM], VolumeRecord(name="data", uuid="v", node=NODES[0], size_mib=1)
    vm = replace(
        vm,
        spec=replace(vm.spec, disks=(DiskSpec(volume="data", size_mib=1),)),
        standbys=tuple(replace(replica, volumes=("v",)) for replica in vm.kept_standbys),
    )
    return vm_table.put(replace(state, volumes=state.volumes.insert("data", volume)), vm)
