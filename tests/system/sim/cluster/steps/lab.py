"""Runs the steps of the lab's sequences, on a model that is derived from the current state."""

from __future__ import annotations

from functools import partial
from types import SimpleNamespace

from blixard.model.pool import DEFAULT_POOL
from blixard.model.replicated.records import VmRecord
from blixard.model.volume import MIB
from tests.system.lab.sequences.model import ROOT, Disk, Model, Snapshot, Vm
from tests.system.lab.sequences.steps import copies, disks, lifecycle, snapshots
from tests.system.lab.sequences.steps.base import Step
from tests.system.sim.cluster.actor import KINDS, Actor, StepKind, require
from tests.system.sim.cluster.steps.vms import has_room

_SHARED_STEPS: dict[type[Step], tuple[float, tuple[str, ...]]] = {
    lifecycle.Start: (14, ("StartVm", "ResumeVm")),
    lifecycle.Pause: (1, ("PauseVm",)),
    lifecycle.Stop: (2, ("StopVm",)),
    disks.Grow: (1.5, ("UpdateVm", "ResizeVolume")),
    disks.Attach: (0.7, ("UpdateVm",)),
    disks.Detach: (2, ("UpdateVm",)),
    disks.Move: (1, ("UpdateVm", "ApplyVolume")),
    snapshots.Revert: (4, ("RevertVmSnapshot",)),
    snapshots.DeleteSnapshot: (8, ("DeleteVmSnapshot",)),
    copies.Clone: (2, ("CloneVm",)),
}


def _run(kind: type[Step], actor: Actor) -> None:
    require(kind is not copies.Clone or has_room(actor))
    vm = actor.vm()
    model = _model_of(actor, vm)
    cluster = SimpleNamespace(
        client=actor.tenant(vm.owner), volume_name=str, learn_volume_names=lambda *_: None
    )
    actor.pick(kind.candidates(model, vm.name, actor.random)).run(cluster, model)


def _model_of(actor: Actor, vm: VmRecord) -> Model:
    volumes = {
        name: Disk(volume.size_mib, volume.location.pool or DEFAULT_POOL)
        for name, volume in actor.state.volumes.items()
        if volume.owner == vm.owner
    }
    detached = {name: disk for name, disk in volumes.items() if not actor.state.vm_by_volume(name)}
    own = {ROOT: Disk(vm.disk_bytes // MIB, vm.location.pool or DEFAULT_POOL)}
    own |= {disk.volume: volumes[disk.volume] for disk in vm.spec.disks}
    saved = {snapshot.name: Snapshot(own, snapshot.power) for snapshot in vm.kept_snapshots}
    modelled = Vm(own, vm.power, bool(vm.spec.protect.copies), saved, list(detached))
    return Model({vm.name: modelled}, detached, step_count=actor.planned.number - 1)


for _kind, (_weight, _rpcs) in _SHARED_STEPS.items():
    KINDS[_kind.kind()] = StepKind(partial(_run, _kind), _weight, _rpcs, _kind is lifecycle.Start)
