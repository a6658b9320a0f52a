"""Steps that restart the daemon of a VM's host, or cut the host's power."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from random import Random

from blixard.model.vm import Power, WaitCondition
from blixard.model.vm_recovery import OldDiskState
from tests.system.lab.moves.host import Host
from tests.system.lab.sequences.cluster import TIMEOUT_SECONDS, Cluster, wait_resolved
from tests.system.lab.sequences.compare import check_all, file_difference
from tests.system.lab.sequences.model import (
    ROOT,
    SHARED_POOLS,
    Model,
    Vm,
)
from tests.system.lab.sequences.steps.base import (
    Step,
)


@dataclass(frozen=True)
class RestartDaemon(Step):
    """Restart the daemon, in order (TERM) or after a crash (KILL)."""

    signal: str

    weight = 0.6

    @classmethod
    def candidates(cls, model: Model, vm: str, random: Random) -> Iterator[Step]:
        return (cls(vm, signal) for signal in ("TERM", "KILL"))

    def run(self, cluster: Cluster, model: Model) -> None:
        host = cluster.host_of(self.vm)
        cluster.avoid(host)
        if self.signal == "KILL":
            host.kill("/usr/bin/blixardd")
        host.run("systemctl", "restart", "blixardd", seconds=TIMEOUT_SECONDS)
        cluster.wait_healthy()

    def apply(self, model: Model) -> None:
        """Nothing changes."""


@dataclass(frozen=True)
class CutPower(Step):
    """Cut the host's power, and boot the host again. Its guests must start by themselves."""

    weight = 0.3

    @classmethod
    def candidates(cls, model: Model, vm: str, random: Random) -> Iterator[Step]:
        if all(other.power is not Power.PAUSED for other in model.vms.values()):
            yield cls(vm)

    def run(self, cluster: Cluster, model: Model) -> None:
        _power_on(cluster, _power_off(cluster, self.vm))

    def apply(self, model: Model) -> None:
        """Nothing changes, because all writes were flushed."""


@dataclass(frozen=True)
class FailOver(Step):
    """Cut the power, recover the VM from its replica or the shared pool, and boot the host."""

    @classmethod
    def candidates(cls, model: Model, vm: str, random: Random) -> Iterator[Step]:
        current = model.vms[vm]
        # A failover may lose a recent snapshot, whose metadata has not reached the pool yet.
        if current.is_replicated or (current.pools <= SHARED_POOLS and not current.snapshots):
            yield from (cls(vm) for _ in CutPower.candidates(model, vm, random))

    def run(self, cluster: Cluster, model: Model) -> None:
        check_all(cluster, model)  # With an up-to-date replica, the failover must lose nothing.
        cluster.wait_replica_reported(self.vm)
        host = _power_off(cluster, self.vm)

        def problem() -> str:
            silent = [node.name for node in cluster.client.nodes().nodes if node.silent_since_ms]
            return "" if silent == [host.name] else f"the unreachable nodes are {silent}"

        wait_resolved(problem, f"{host.name} is unreachable")
        cluster.client.recover_vm(self.vm, from_node=host.name, host_is_off=True)
        cluster.client.wait_vm(self.vm, [WaitCondition.DEFINED], timeout_seconds=TIMEOUT_SECONDS)
        assert cluster.host_of(self.vm) is not host
        _power_on(cluster, host)
        self._check_and_delete_old_disks(cluster, host, model.vms[self.vm])

    def apply(self, model: Model) -> None:
        vm = model.vms[self.vm]
        vm.attachable.clear()
        if vm.is_replicated:
            vm.snapshots.clear()

    def _check_and_delete_old_disks(self, cluster: Cluster, host: Host, vm: Vm) -> None:
        client = cluster.client
        wait_resolved(
            lambda: "".join(
                str(old) for old in client.old_disks() if old.state is not OldDiskState.KEPT
            ),
            f"{host.name} has set the old disks aside",
        )
        paths = {Path(path).stem: path for old in client.old_disks() for path in old.paths}
        for label, disk in vm.disks.items() if vm.is_replicated else ():
            found = file_difference(host, paths[cluster.volume_name(label) or ROOT], label, disk)
            assert not found, f"WRONG DATA: the old disk {label} of {self.vm} {found}"
        for old in client.old_disks():
            assert not old.split_brain_at_ms, f"{host.name} has started the old guest"
            client.delete_old_disk(old.id)
        wait_resolved(lambda: "".join(map(str, client.old_disks())), "the old disks are deleted")


def _power_off(cluster: Cluster, vm: str) -> Host:
    host = cluster.host_of(vm)
    cluster.avoid(host)
    cluster.env.lab("kill", host.name)
    return host


def _power_on(cluster: Cluster, host: Host) -> None:
    cluster.env.lab("start", host.name)
    cluster.wait_healthy()
