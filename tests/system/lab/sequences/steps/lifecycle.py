"""Steps that create, start, pause, stop and delete VMs."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from random import Random

from blixard.model.pool import DEFAULT_POOL
from blixard.model.vm import Power, VmSpec, WaitCondition
from tests.support.vm.installer import INSTALLED
from tests.system.lab.sequences.cluster import IMAGE, INSTALLER, TIMEOUT_SECONDS, Cluster
from tests.system.lab.sequences.model import (
    ROOT,
    VMS_MAX,
    Disk,
    Model,
    Vm,
)
from tests.system.lab.sequences.steps.base import (
    Step,
)

MEMORY_MIB = 64
ROOT_MIB = 2


@dataclass(frozen=True)
class Create(Step):
    """Create a running VM without volumes.

    With the source ``iso``, the VM has no image, and an installer writes the image's content.
    """

    pool: str
    source: str = "image"

    weight = 0.3

    @classmethod
    def candidates(cls, model: Model, vm: str, random: Random) -> Iterator[Step]:
        if len(model.vms) < VMS_MAX:
            for pool in (DEFAULT_POOL, *model.pools):
                yield from (cls(model.new_name("v"), pool, source) for source in ("image", "iso"))

    def run(self, cluster: Cluster, model: Model) -> None:
        installs = self.source == "iso"
        spec = VmSpec(
            name=self.vm,
            image="" if installs else IMAGE,
            cdrom=INSTALLER if installs else "",
            vcpus=1,
            memory_mib=MEMORY_MIB,
            disk_mib=ROOT_MIB,
            pool=self.pool,
        )
        cluster.client.create_vm(spec, power=Power.RUNNING)
        if installs:
            cluster.client.wait_vm(
                self.vm,
                [WaitCondition.CONSOLE],
                console_text=INSTALLED,
                timeout_seconds=TIMEOUT_SECONDS,
            )

    def apply(self, model: Model) -> None:
        model.vms[self.vm] = Vm({ROOT: Disk(ROOT_MIB, self.pool)}, Power.RUNNING)


@dataclass(frozen=True)
class Start(Step):
    """Start a stopped VM, or resume a paused VM."""

    weight = 4.0

    @classmethod
    def candidates(cls, model: Model, vm: str, random: Random) -> Iterator[Step]:
        if model.vms[vm].power is not Power.RUNNING:
            yield cls(vm)

    def run(self, cluster: Cluster, model: Model) -> None:
        is_paused = model.vms[self.vm].power is Power.PAUSED
        (cluster.client.resume_vm if is_paused else cluster.client.start_vm)(self.vm)

    def apply(self, model: Model) -> None:
        model.vms[self.vm].power = Power.RUNNING


@dataclass(frozen=True)
class Pause(Step):
    """Pause a guest."""

    weight = 0.5

    @classmethod
    def candidates(cls, model: Model, vm: str, random: Random) -> Iterator[Step]:
        if model.vms[vm].power is Power.RUNNING:
            yield cls(vm)

    def run(self, cluster: Cluster, model: Model) -> None:
        # A paused guest could not complete a detach.
        cluster.client.wait_vm(self.vm, [WaitCondition.DETACHED], timeout_seconds=TIMEOUT_SECONDS)
        cluster.client.pause_vm(self.vm)

    def apply(self, model: Model) -> None:
        model.vms[self.vm].power = Power.PAUSED


@dataclass(frozen=True)
class Stop(Step):
    """Shut a guest down, or force it off."""

    how: str

    weight = 0.6

    @classmethod
    def candidates(cls, model: Model, vm: str, random: Random) -> Iterator[Step]:
        if model.vms[vm].power is not Power.STOPPED:
            yield cls(vm, "force")
        if model.vms[vm].power is Power.RUNNING:
            yield cls(vm, "shutdown")

    def run(self, cluster: Cluster, model: Model) -> None:
        cluster.client.stop_vm(self.vm, force=self.how == "force", timeout_seconds=60)

    def apply(self, model: Model) -> None:
        model.vms[self.vm].power = Power.STOPPED


@dataclass(frozen=True)
class Delete(Step):
    """Delete a VM and then its volumes."""

    weight = 2.0

    @classmethod
    def candidates(cls, model: Model, vm: str, random: Random) -> Iterator[Step]:
        if len(model.vms) >= VMS_MAX:
            yield cls(vm)

    def run(self, cluster: Cluster, model: Model) -> None:
        cluster.client.delete_vm(self.vm, force=True)
        cluster.client.wait_vm(self.vm, [WaitCondition.ABSENT], timeout_seconds=TIMEOUT_SECONDS)
        for label in model.vms[self.vm].volumes:
            cluster.client.delete_volume(cluster.volume_name(label))

    def apply(self, model: Model) -> None:
        del model.vms[self.vm]
