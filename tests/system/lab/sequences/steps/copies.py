"""Steps that clone, back up, restore and replicate VMs."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace
from random import Random

import pytest

from blixard.model.errors import BlixardError
from blixard.model.standby import Protect
from blixard.model.vm import Power, VmSpec, WaitCondition
from blixard.model.volume import MIB
from tests.system.lab.sequences.cluster import TIMEOUT_SECONDS, Cluster
from tests.system.lab.sequences.model import (
    RBD_POOL,
    ROOT,
    VMS_MAX,
    Backup,
    Disks,
    Model,
    Vm,
    copied_disks,
)
from tests.system.lab.sequences.steps.base import (
    DURING_DETACH,
    DURING_MOVE,
    REPLICA_OF_SHARED_DISK,
    Step,
)

REPLICATION_SECONDS = 3


@dataclass(frozen=True)
class Clone(Step):
    """Clone a VM from its current disks, or from a snapshot. An empty `pool` keeps the pool."""

    name: str
    snapshot: str
    pool: str

    weight = 1.5
    copies_disks = True
    refused_during = DURING_MOVE | {"attach": "is creating, not ready"}

    @classmethod
    def candidates(cls, model: Model, vm: str, random: Random) -> Iterator[Step]:
        if len(model.vms) < VMS_MAX:
            for snapshot in ("", *model.vms[vm].snapshots):
                yield cls(vm, model.new_name("v"), snapshot, random.choice(("", *model.pools)))

    def refusal(self, model: Model) -> str:
        vm = model.vms[self.vm]
        has_files, has_images = vm.pools != {RBD_POOL}, RBD_POOL in {*vm.pools, self.pool}
        if self.snapshot and has_files and has_images:
            return "cannot be cloned together"
        return ""

    def run(self, cluster: Cluster, model: Model) -> None:
        cluster.client.clone_vm(
            self.vm,
            VmSpec(name=self.name, pool=self.pool),
            power=Power.STOPPED,
            from_snapshot=self.snapshot,
        )
        # A clone on a shared pool may still have to migrate to its node.
        cluster.client.wait_vm(self.name, [WaitCondition.DEFINED], timeout_seconds=TIMEOUT_SECONDS)
        cluster.learn_volume_names(self.name, self._disks(model))

    def apply(self, model: Model) -> None:
        model.vms[self.name] = Vm(self._disks(model), Power.STOPPED, is_replicated=False)

    def _disks(self, model: Model) -> Disks:
        vm = model.vms[self.vm]
        return copied_disks(
            vm.disks_at(self.snapshot) if self.snapshot else vm.disks, self.name, self.pool
        )


@dataclass(frozen=True)
class BackUp(Step):
    """Take a backup. A later step restores the backup, at the latest at the end of the run."""

    name: str

    copies_disks = True

    @classmethod
    def candidates(cls, model: Model, vm: str, random: Random) -> Iterator[Step]:
        yield cls(vm, model.new_name("b"))

    def run(self, cluster: Cluster, model: Model) -> None:
        vm, backup = model.vms[self.vm], cluster.client.backup_vm(self.vm)
        cluster.backup_ids[self.name] = backup.id
        volumes = tuple(map(cluster.volume_name, vm.volumes))
        size_bytes = sum(disk.size_mib for disk in vm.disks.values()) * MIB
        assert (backup.volumes, backup.size_bytes) == (volumes, size_bytes), (
            f"WRONG DATA: expected the volumes {volumes} and {size_bytes} bytes in {backup}"
        )

    def apply(self, model: Model) -> None:
        vm = model.vms[self.vm]
        model.backups[self.name] = Backup(self.vm, dict(vm.disks))


@dataclass(frozen=True)
class Restore(Step):
    """Restore a backup as the new VM `vm`. An empty `pool` keeps the pool."""

    backup: str
    pool: str = ""

    weight = 1.5

    @classmethod
    def candidates(cls, model: Model, vm: str, random: Random) -> Iterator[Step]:
        for name, backup in model.backups.items():
            if len(model.vms) < VMS_MAX and not backup.was_restored:
                yield cls(model.new_name("v"), name, random.choice(("", *model.pools)))

    def run(self, cluster: Cluster, model: Model) -> None:
        backup = model.backups[self.backup]
        cluster.client.restore_vm(
            backup.vm, backup=cluster.backup_ids[self.backup], new_name=self.vm, pool=self.pool
        )
        cluster.learn_volume_names(self.vm, copied_disks(backup.disks, self.vm))

    def apply(self, model: Model) -> None:
        backup = model.backups[self.backup]
        backup.was_restored = True
        disks = copied_disks(backup.disks, self.vm, self.pool)
        model.vms[self.vm] = Vm(disks, Power.STOPPED, is_replicated=False)


@dataclass(frozen=True)
class RestoreInPlace(Step):
    """Replace the disks of a stopped VM with a backup that has the same volumes."""

    backup: str
    pool: str = ""

    weight = 4.0
    refused_during = DURING_MOVE | DURING_DETACH

    @classmethod
    def candidates(cls, model: Model, vm: str, random: Random) -> Iterator[Step]:
        current = model.vms[vm]
        if current.power is Power.STOPPED and not current.snapshots:
            for name, backup in model.backups.items():
                if backup.vm == vm and backup.disks.keys() == current.disks.keys():
                    yield cls(vm, name, random.choice(("", *model.pools)))

    def run(self, cluster: Cluster, model: Model) -> None:
        cluster.client.restore_vm(
            self.vm, backup=cluster.backup_ids[self.backup], replace=True, pool=self.pool
        )

    def apply(self, model: Model) -> None:
        vm, backup = model.vms[self.vm], model.backups[self.backup]
        backup.was_restored = True
        vm.disks = {
            label: replace(disk, pool=self.pool or vm.disks[label].pool)
            for label, disk in backup.disks.items()
        }
        vm.is_replicated = vm.is_replicated and not vm.has_shared_disk


@dataclass(frozen=True)
class LoseRootDisk(RestoreInPlace):
    """Delete the root disk of a stopped VM, fail to start the VM, and restore a backup."""

    weight = 2.0

    @classmethod
    def candidates(cls, model: Model, vm: str, random: Random) -> Iterator[Step]:
        if not model.vms[vm].has_shared_disk:
            yield from super().candidates(model, vm, random)

    def run(self, cluster: Cluster, model: Model) -> None:
        cluster.wait_applied(model)
        host, paths = cluster.files_of(self.vm, ROOT)
        for path in paths.values():
            host.path(path).unlink()
        cluster.client.start_vm(self.vm)
        with pytest.raises(BlixardError, match="is missing"):
            cluster.client.wait_vm(
                self.vm, [WaitCondition.RUNNING], timeout_seconds=TIMEOUT_SECONDS
            )
        super().run(cluster, model)


@dataclass(frozen=True)
class Replicate(Step):
    """Turn replication on or off."""

    replicas: int

    copies_disks = True
    refused_during = dict.fromkeys(("move", "detach"), REPLICA_OF_SHARED_DISK)

    @classmethod
    def candidates(cls, model: Model, vm: str, random: Random) -> Iterator[Step]:
        yield cls(vm, 0 if model.vms[vm].is_replicated else 1)

    def refusal(self, model: Model) -> str:
        is_shared = model.vms[self.vm].has_shared_disk
        return REPLICA_OF_SHARED_DISK if self.replicas and is_shared else ""

    def run(self, cluster: Cluster, model: Model) -> None:
        protect = Protect(copies=self.replicas, every_seconds=REPLICATION_SECONDS).complete()
        cluster.client.update_vm(VmSpec(name=self.vm, protect=protect), update_mask=["protect"])

    def apply(self, model: Model) -> None:
        model.vms[self.vm].is_replicated = bool(self.replicas)
