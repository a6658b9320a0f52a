"""Steps that take, revert to and delete snapshots."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from random import Random

from blixard.model.vm import Power
from tests.system.lab.sequences.cluster import TIMEOUT_SECONDS, Cluster
from tests.system.lab.sequences.model import (
    RBD_POOL,
    ROOT,
    Model,
    Snapshot,
)
from tests.system.lab.sequences.steps.base import (
    DURING_DETACH,
    DURING_MOVE,
    Step,
)

SNAPSHOTS_MAX = 2


@dataclass(frozen=True)
class TakeSnapshot(Step):
    """Take a snapshot, which must include all changes that were requested before."""

    name: str
    disk_only: int = 0

    copies_disks = True
    refused_during = DURING_DETACH | DURING_MOVE

    @classmethod
    def candidates(cls, model: Model, vm: str, random: Random) -> Iterator[Step]:
        if len(model.vms[vm].snapshots) < SNAPSHOTS_MAX:
            yield cls(vm, model.new_name("s"), random.randrange(2))

    def refusal(self, model: Model) -> str:
        vm = model.vms[self.vm]
        has_memory = not self.disk_only and vm.power is not Power.STOPPED
        return "cannot store a guest's memory" if has_memory and RBD_POOL in vm.pools else ""

    def run(self, cluster: Cluster, model: Model) -> None:
        cluster.client.create_snapshot(self.vm, self.name, disk_only=bool(self.disk_only))
        reply = cluster.client.wait_snapshot(self.vm, self.name, timeout_seconds=TIMEOUT_SECONDS)
        size_mib = model.vms[self.vm].disks[ROOT].size_mib
        assert reply.snapshot is not None
        assert reply.snapshot.disk_mib == size_mib, f"expected {size_mib} MiB in {reply.snapshot}"

    def apply(self, model: Model) -> None:
        vm = model.vms[self.vm]
        vm.snapshots[self.name] = Snapshot(
            dict(vm.disks), Power.STOPPED if self.disk_only else vm.power
        )


@dataclass(frozen=True)
class Revert(Step):
    """Revert to a snapshot. Afterwards the node may still have to grow the root disk again."""

    name: str

    weight = 3.0
    leaves_work = True
    refused_during = DURING_MOVE

    @classmethod
    def candidates(cls, model: Model, vm: str, random: Random) -> Iterator[Step]:
        return (cls(vm, name) for name in model.vms[vm].snapshots)

    def run(self, cluster: Cluster, model: Model) -> None:
        cluster.client.revert_vm(self.vm, self.name)
        cluster.client.wait_snapshot(self.vm, self.name, timeout_seconds=TIMEOUT_SECONDS)

    def apply(self, model: Model) -> None:
        vm = model.vms[self.vm]
        vm.disks, vm.power = vm.disks | vm.disks_at(self.name), vm.snapshots[self.name].power


@dataclass(frozen=True)
class DeleteSnapshot(Step):
    """Delete a snapshot."""

    name: str

    weight = 1.5
    refused_during = DURING_MOVE

    @classmethod
    def candidates(cls, model: Model, vm: str, random: Random) -> Iterator[Step]:
        return (cls(vm, name) for name in model.vms[vm].snapshots)

    def run(self, cluster: Cluster, model: Model) -> None:
        cluster.client.delete_snapshot(self.vm, self.name)
        cluster.client.wait_snapshot(self.vm, self.name, timeout_seconds=TIMEOUT_SECONDS)

    def apply(self, model: Model) -> None:
        del model.vms[self.vm].snapshots[self.name]
