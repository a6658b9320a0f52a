"""Steps that restart the daemon of a VM's host, or cut the host's power."""

from __future__ import annotations

from collections.abc import Iterator
from copy import deepcopy
from dataclasses import dataclass
from pathlib import Path
from random import Random

from blixard.model.vm import Power, WaitCondition
from blixard.model.vm_recovery import OldDisk, OldDiskState
from tests.support.clusters.stray_data import delete_old_disks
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
from tests.system.lab.sequences.steps.disks import Write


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
class ShutDownHost(CutPower):
    """Power the host off in order, and boot it again. Its guests must start by themselves."""

    def run(self, cluster: Cluster, model: Model) -> None:
        host = cluster.host_of(self.vm)
        cluster.avoid(host)
        host.run("systemctl", "poweroff", "--no-block")

        def problem() -> str:
            return "still on" if host.init or " off " not in host.lab.status()[host.name] else ""

        wait_resolved(problem, f"{host.name} is off")
        _power_on(cluster, host)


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
        host = _fail_over(cluster, model, self.vm)
        _check_and_delete_old_disks(cluster, host, self.vm, model.vms[self.vm])

    def apply(self, model: Model) -> None:
        vm = model.vms[self.vm]
        vm.attachable.clear()
        if vm.is_replicated:
            vm.snapshots.clear()


@dataclass(frozen=True)
class ReturnToOldDisk(Step):
    """Fail over, write, and return to the old disk. The writes must stay in a new old disk."""

    seed: int
    host_is_off: int

    @classmethod
    def candidates(cls, model: Model, vm: str, random: Random) -> Iterator[Step]:
        if model.vms[vm].is_replicated and any(CutPower.candidates(model, vm, random)):
            yield from (cls(vm, random.randrange(10_000), is_off) for is_off in (0, 1))

    def run(self, cluster: Cluster, model: Model) -> None:
        first = _fail_over(cluster, model, self.vm)
        (old,) = _kept_old_disks(cluster, first)
        returned = deepcopy(model)
        self.apply(returned)
        later = deepcopy(returned)
        if later.vms[self.vm].power is Power.RUNNING:
            Write(self.vm, self.seed).run(cluster, later)
            Write(self.vm, self.seed).apply(later)
        check_all(cluster, later)
        is_off = bool(self.host_is_off)
        second = _lose_host(cluster, self.vm) if is_off else cluster.host_of(self.vm)
        # Without that host, only the replica has the later writes, so leaving them needs force.
        cluster.client.recover_vm(self.vm, old_disk=old.id, host_is_off=is_off, force=is_off)
        cluster.client.wait_vm(self.vm, [WaitCondition.DEFINED], timeout_seconds=TIMEOUT_SECONDS)
        assert cluster.host_of(self.vm) is first
        if is_off:
            _power_on(cluster, second)
        # A replica with the later writes becomes an old disk too, before its node overwrites it.
        check_all(cluster, returned)
        _check_and_delete_old_disks(cluster, second, self.vm, later.vms[self.vm])

    def apply(self, model: Model) -> None:
        FailOver(self.vm).apply(model)


def _fail_over(cluster: Cluster, model: Model, vm: str) -> Host:
    """Return the VM's former host, which is running again."""
    check_all(cluster, model)  # With an up-to-date replica, the failover must lose nothing.
    _delete_old_disks(cluster)  # Earlier restores have left some.
    cluster.wait_replica_reported(vm)
    host = _lose_host(cluster, vm)
    cluster.client.recover_vm(vm, from_node=host.name, host_is_off=True)
    cluster.client.wait_vm(vm, [WaitCondition.DEFINED], timeout_seconds=TIMEOUT_SECONDS)
    assert cluster.host_of(vm) is not host
    _power_on(cluster, host)
    return host


def _lose_host(cluster: Cluster, vm: str) -> Host:
    host = _power_off(cluster, vm)

    def problem() -> str:
        silent = [node.name for node in cluster.client.nodes().nodes if node.silent_since_ms]
        return "" if silent == [host.name] else f"the unreachable nodes are {silent}"

    wait_resolved(problem, f"{host.name} is unreachable")
    return host


def _kept_old_disks(cluster: Cluster, host: Host) -> tuple[OldDisk, ...]:
    client = cluster.client
    wait_resolved(
        lambda: "".join(
            str(old) for old in client.old_disks() if old.state is not OldDiskState.KEPT
        ),
        f"{host.name} has set the old disks aside",
    )
    return client.old_disks()


def _check_and_delete_old_disks(cluster: Cluster, host: Host, name: str, vm: Vm) -> None:
    kept = _kept_old_disks(cluster, host)
    assert not vm.is_replicated or host.name in {old.node for old in kept}, kept
    for old in kept if vm.is_replicated else ():
        paths = {Path(path).stem: path for path in old.paths}
        for label, disk in vm.disks.items():
            path = paths[cluster.volume_name(label) or ROOT]
            found = file_difference(cluster.hosts[old.node], path, label, disk)
            assert not found, f"WRONG DATA: the old disk {label} of {name} {found}"
    assert not any(old.split_brain_at_ms for old in kept), f"{host.name} has started the old guest"
    _delete_old_disks(cluster)


def _delete_old_disks(cluster: Cluster) -> None:
    client = cluster.client
    delete_old_disks(client)
    wait_resolved(lambda: "".join(map(str, client.old_disks())), "the old disks are deleted")


def _power_off(cluster: Cluster, vm: str) -> Host:
    host = cluster.host_of(vm)
    cluster.avoid(host)
    cluster.env.lab("kill", host.name)
    return host


def _power_on(cluster: Cluster, host: Host) -> None:
    cluster.env.lab("start", host.name)
    cluster.wait_healthy()
