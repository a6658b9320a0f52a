"""Steps in which the deletion of a VM is refused or undone."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from random import Random

from blixard.model.errors import BlixardError, Reason
from blixard.model.vm import Power, VmSpec, WaitCondition
from tests.system.lab.sequences.cluster import TIMEOUT_SECONDS, Cluster, wait_resolved
from tests.system.lab.sequences.model import Model
from tests.system.lab.sequences.steps.base import Step


@dataclass(frozen=True)
class DeleteProtected(Step):
    """Turn deletion protection on, fail to delete the VM, and turn the protection off."""

    weight = 0.3

    @classmethod
    def candidates(cls, model: Model, vm: str, random: Random) -> Iterator[Step]:
        yield cls(vm)

    def run(self, cluster: Cluster, model: Model) -> None:
        cluster.client.update_vm(VmSpec(name=self.vm, deletion_protection=True))
        try:
            cluster.client.delete_vm(self.vm, force=True)
        except BlixardError as error:
            if error.reason != Reason.DELETION_PROTECTED:
                raise
        else:
            raise AssertionError("a protected VM was deleted")
        cluster.client.update_vm(VmSpec(name=self.vm), update_mask=("deletion_protection",))

    def apply(self, model: Model) -> None:
        """The VM is unchanged."""


@dataclass(frozen=True)
class Undelete(Step):
    """Delete a VM with retention, and undelete it."""

    copies_disks = True

    @classmethod
    def candidates(cls, model: Model, vm: str, random: Random) -> Iterator[Step]:
        yield cls(vm)

    def run(self, cluster: Cluster, model: Model) -> None:
        client = cluster.client
        client.set_vm_retention(86_400)
        client.delete_vm(self.vm, force=True)
        client.set_vm_retention(0)
        client.wait_vm(self.vm, [WaitCondition.ABSENT], timeout_seconds=TIMEOUT_SECONDS)
        # The released volumes can still be moving to other pools.
        wait_resolved(
            lambda: ", ".join(
                volume.name for volume in client.volumes() if volume.pool != volume.current_pool
            ),
            "the volumes have moved",
        )
        assert not client.undelete_vm(self.vm).warnings

    def apply(self, model: Model) -> None:
        vm = model.vms[self.vm]
        vm.power = Power.STOPPED
        if vm.volumes:
            vm.snapshots.clear()
