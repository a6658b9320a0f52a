"""A VM with two databases that repeatedly loses its disks or its host."""

from __future__ import annotations

import random
import subprocess
import time
from collections import deque
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack
from typing import NamedTuple

from blixard.model.quiesce import Quiesce
from blixard.model.standby import Protect
from blixard.model.vm import DiskSpec, Power, Vm, VmSpec, WaitCondition
from blixard.model.vm_backup import VmBackup
from blixard.model.vm_recovery import OldDiskState
from tests.support.programs.daemon import ROOT
from tests.support.waiting import TimedOut, wait_until
from tests.system.databases.transactions import CheckFailed, Ledger, Listener, check_boot
from tests.system.lab.moves.cluster import NAMES, LabEnvironment
from tests.system.lab.moves.host import Host

NAME = "databases"
VOLUME_MIB = 64
TIMEOUT_SECONDS = 300.0
BACKUPS = (0, 0, 1, 1, 2, 2)
"""The number of backups per boot is drawn from these. All but the first are incremental."""
MAX_PENDING_RESTORES = 3
HOST_FAILURE_ODDS = 12
"""One failure in this many kills the host. The cluster needs half a minute to detect that."""
_OFTEN, _SELDOM = Protect(copies=1, every_seconds=1), Protect(copies=1, every_seconds=3600)
"""The replication settings under load, and during boot."""
_FILE = ROOT / ".cache/guest/databases.qcow2"
_DATA = "/var/lib/blixard"

PLANTED = f"""
_original = extents_to_read


def extents_to_read(pending, disk):
    forgotten = disk.incremental and disk.size_bytes == {VOLUME_MIB} << 20
    return () if forgotten else _original(pending, disk)
"""
"""A bug to append to blixard/hypervisor/disks/extents.py, which skips the volume's changes."""


class Instant(NamedTuple):
    """A backup or a replica that was started on another host, and passed the checks."""

    kind: str
    frozen: bool
    report: str


def prepare(host: Host, *, planted: bool) -> None:
    """Configure the shared backup store on a host, and plant the bug if requested."""
    host.path("/mnt/shared/backups").mkdir(exist_ok=True)
    settings = host.path("/etc/blixard/blixard.toml")
    stores = 'stores = { shared = "/mnt/shared/backups" }'
    settings.write_text(settings.read_text().replace("#stores = {}", stores))
    if planted:
        (module,) = host.path("/opt/blixard/lib").glob(
            "*/site-packages/blixard/hypervisor/disks/extents.py"
        )
        module.write_text(module.read_text() + PLANTED)
    host.run("systemctl", "restart", "blixardd")


def build_guest() -> None:
    """Build the guest's image, unless it is up to date."""
    subprocess.run(
        [ROOT / "tests/system/databases/guest-image", _FILE], check=True, capture_output=True
    )


class Trial:
    """Repeatedly fails the VM over, so that each boot after the first starts from a replica."""

    def __init__(self, env: LabEnvironment, seed: int) -> None:
        self._env = env
        self._client = env.cluster_client
        self._random = random.Random(seed)
        self._listeners = ExitStack()

    def instants(self, count: int, until_time: float) -> Iterator[Instant]:
        """Yield each checked instant. Backups are restored in turn while the VM runs.

        :param until_time: the monotonic time after which no further boot is started.
        :raises CheckFailed: at the first instant that lacks data.
        """
        with self._listeners, ThreadPoolExecutor(1) as pool:
            vm = self._create_vm()
            boot = self._wait_for_boot(vm)
            restores = deque[Future[Instant]]()
            while count and time.monotonic() < until_time:
                dies = self._random.randrange(HOST_FAILURE_ODDS) == 0
                while restores and (
                    dies or restores[0].done() or len(restores) > MAX_PENDING_RESTORES
                ):
                    yield restores.popleft().result()
                self._wait_for_load_and_replica(boot)
                taken = [
                    self._backup() for _ in range(min(self._random.choice(BACKUPS), count - 1))
                ]
                self._sleep_randomly()
                recovered, copy_at_ms = self._fail_over(vm, dies=dies)
                (third,) = set(NAMES) - {vm.node, recovered.node}
                restores += [pool.submit(self._check_restore, *item, boot, third) for item in taken]
                next_boot = self._wait_for_boot(recovered)
                how = f"{vm.node} lost {'its power' if dies else 'the disks'}, on {recovered.node}"
                report = check_boot(next_boot, boot, copy_at_ms)
                yield Instant("replica", boot.frozen_at_ms >= copy_at_ms, f"{how}: {report}")
                vm, boot, count = recovered, next_boot, count - len(taken) - 1
            self._delete(vm)
            yield from (restore.result() for restore in restores)

    def _create_vm(self) -> Vm:
        self._client.init_vm_backup_store()
        if not any(image.name == NAME for image in self._client.images()):
            self._client.upload_image(_FILE, NAME, "1")
        spec = VmSpec(
            name=NAME,
            image=NAME,
            memory_mib=160,
            disks=(DiskSpec(volume=NAME, size_mib=VOLUME_MIB),),
            protect=_SELDOM,
            quiesce_replicas=Quiesce.AUTO,
        )
        return self._client.create_vm(spec, power=Power.RUNNING)

    def _listen(self, vm: Vm) -> Listener:
        log = self._env.lab.disk(vm.node) / f"{_DATA[1:]}/vms/{vm.uuid}/console.log"
        return Listener(log)

    def _wait_for_boot(self, vm: Vm) -> Ledger:
        """Wait until the guest has reported its contents. Stops listening to the previous boot."""
        self._listeners.close()
        return self._wait_for_report(vm, self._listeners.enter_context(self._listen(vm)))

    def _wait_for_report(self, vm: Vm, listener: Listener) -> Ledger:
        ledger = listener.ledger
        try:
            wait_until(
                lambda: ledger.boot is not None or ledger.trouble, "the VM boots", TIMEOUT_SECONDS
            )
        except TimedOut as timeout:
            status = self._client.vm(vm.spec.name).status
            lines = "\n".join(listener.last_lines)
            raise CheckFailed(
                f"{vm.spec.name} is {status.state} ({status.message}):\n{lines}"
            ) from timeout
        if ledger.trouble:
            raise CheckFailed(f"{vm.spec.name}: {ledger.trouble}")
        return ledger

    def _wait_for_load_and_replica(self, boot: Ledger) -> None:
        """Wait for the guest's load, its agent if expected, and a current replica."""
        assert boot.boot is not None
        if boot.boot % 2:
            self._client.wait_vm(NAME, [WaitCondition.AGENT], timeout_seconds=TIMEOUT_SECONDS)
        since_ms = _now_ms()
        self._set_replication(NAME, _OFTEN)

        def is_replicated() -> bool:
            time.sleep(0.4)  # each poll involves two daemons
            return self._client.vm(NAME).status.protection.taken_at_ms > since_ms

        wait_until(is_replicated, "the VM has a replica", TIMEOUT_SECONDS)

    def _set_replication(self, name: str, protect: Protect) -> None:
        self._client.update_vm(VmSpec(name=name, protect=protect), update_mask=["protect"])

    def _sleep_randomly(self) -> None:
        time.sleep(self._random.uniform(0.1, 3.0))

    def _backup(self) -> tuple[VmBackup, int]:
        """Take a backup, and return it with the time of the request."""
        self._sleep_randomly()
        requested_ms = _now_ms()
        return self._client.backup_vm(NAME), requested_ms

    def _check_restore(
        self, backup: VmBackup, requested_ms: int, boot: Ledger, node: str
    ) -> Instant:
        vm = self._client.restore_vm(
            NAME, backup=backup.id, node=node, new_name="restored", power=Power.RUNNING
        )
        self._set_replication(vm.spec.name, Protect())
        with self._listen(vm) as listener:
            report = check_boot(self._wait_for_report(vm, listener), boot, requested_ms)
        self._delete(vm)
        how = "incremental" if backup.incremental else "full"
        return Instant(
            "backup", backup.quiesced, f"{how}, of {backup.node}, on {vm.node}: {report}"
        )

    def _fail_over(self, vm: Vm, *, dies: bool) -> tuple[Vm, int]:
        """Destroy the VM's disks or host, and fail over. Return the VM and its replica's time."""
        if dies:
            self._env.lab("kill", vm.node)
        else:
            host, volume = self._env.hosts[vm.node], self._client.volume(NAME)
            host.path(f"{_DATA}/vms/{vm.uuid}/root.qcow2").unlink()
            host.path(f"{_DATA}/volumes/{volume.uuid}.qcow2").unlink()
        self._client.recover_vm(NAME, from_node=vm.node, host_is_off=dies)
        self._set_replication(NAME, _SELDOM)
        self._client.wait_vm(NAME, [WaitCondition.RUNNING], timeout_seconds=TIMEOUT_SECONDS)
        # the failover may have used a newer replica
        result = self._client.recover_vm(NAME, from_node=vm.node)
        assert result.vm is not None
        assert result.recovery is not None
        assert not result.changed
        if dies:
            self._restart_host(vm.node)
        return result.vm, result.recovery.copy_at_ms

    def _restart_host(self, node: str) -> None:
        self._env.lab("start", node)
        (old,) = self._client.old_disks(NAME, node=node)

        def is_kept() -> bool:
            return self._client.old_disks(NAME, node=node)[0].state is OldDiskState.KEPT

        wait_until(is_kept, "the old disks are set aside", TIMEOUT_SECONDS)
        if self._env.hosts[node].find("qemu-system"):
            raise CheckFailed(f"{node} is back, and runs a guest")
        self._client.delete_old_disk(old.id)

    def _delete(self, vm: Vm) -> None:
        self._client.delete_vm(vm.spec.name, force=True)
        self._client.wait_vm(vm.spec.name, [WaitCondition.ABSENT], timeout_seconds=TIMEOUT_SECONDS)
        (disk,) = vm.spec.disks
        self._client.delete_volume(disk.volume)
        wait_until(
            lambda: all(volume.name != disk.volume for volume in self._client.volumes()),
            "the volume is gone",
        )


def _now_ms() -> int:
    return time.time_ns() // 1_000_000
