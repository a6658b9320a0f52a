"""One VM with two databases, which loses its disks or its host again and again."""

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
from tests.system.databases.transactions import Ledger, Listener, Wrong, judged
from tests.system.lab.moves.cluster import NAMES, Late, Stand, until
from tests.system.lab.moves.host import Host

NAME = "databases"
VOLUME_MIB = 64
PATIENCE_SECONDS = 300.0
BACKUPS = (0, 0, 1, 1, 2, 2)
"""How many a boot has, drawn from these. After its first one they are incremental."""
RESTORES_WAIT = 3
HOST_DIES = 12
"""One time in so many. It takes half a minute until the others know."""
_OFTEN, _SELDOM = Protect(copies=1, every_seconds=1), Protect(copies=1, every_seconds=3600)
"""Under load, and while it boots."""
_FILE = ROOT / ".cache/guest/databases.qcow2"
_DATA = "/var/lib/blixard"

PLANTED = f"""
_as_it_should = to_read


def to_read(owed, disk):
    forgotten = disk.incremental and disk.size_bytes == {VOLUME_MIB} << 20
    return () if forgotten else _as_it_should(owed, disk)
"""
"""For the end of blixard/hypervisor/disks/extents.py: what has changed on the volume is not read.
"""


class Instant(NamedTuple):
    """A backup or a copy that has started elsewhere, and had all that it should."""

    kind: str
    frozen: bool
    said: str


def prepare(host: Host, *, planted: bool) -> None:
    """Give a host the store that all have in common."""
    host.path("/mnt/shared/backups").mkdir(exist_ok=True)
    settings = host.path("/etc/blixard/blixard.toml")
    stores = 'stores = { shared = "/mnt/shared/backups" }'
    settings.write_text(settings.read_text().replace("#stores = {}", stores))
    if planted:
        (module,) = host.path("/opt/blixard/lib").glob("*/site-packages/blixard/vm/extents.py")
        module.write_text(module.read_text() + PLANTED)
    host.run("systemctl", "restart", "blixardd")


def build_guest() -> None:
    """Have the guest's image."""
    subprocess.run(
        [ROOT / "tests/system/databases/guest-image", _FILE], check=True, capture_output=True
    )


class Trial:
    """Each boot of the VM but the first is the start of a copy."""

    def __init__(self, stand: Stand, seed: int) -> None:
        self._stand = stand
        self._client = stand.whoever
        self._random = random.Random(seed)
        self._listeners = ExitStack()

    def instants(self, count: int, until_time: float) -> Iterator[Instant]:
        """Backups are restored one after the other, while the VM goes on.

        :param until_time: of the monotonic clock; no boot of the VM is begun after that.
        :raises Wrong: at the first one that lacks something.
        """
        with self._listeners, ThreadPoolExecutor(1) as pool:
            vm = self._made()
            boot = self._booted(vm)
            restores = deque[Future[Instant]]()
            while count and time.monotonic() < until_time:
                dies = self._random.randrange(HOST_DIES) == 0
                while restores and (dies or restores[0].done() or len(restores) > RESTORES_WAIT):
                    yield restores.popleft().result()
                self._under_way(boot)
                taken = [
                    self._backup() for _ in range(min(self._random.choice(BACKUPS), count - 1))
                ]
                self._random_time()
                recovered, copy_at_ms = self._lost_and_recovered(vm, dies=dies)
                (third,) = set(NAMES) - {vm.node, recovered.node}
                restores += [pool.submit(self._restored, *one, boot, third) for one in taken]
                next_boot = self._booted(recovered)
                how = f"{vm.node} lost {'its power' if dies else 'the disks'}, on {recovered.node}"
                said = judged(next_boot, boot, copy_at_ms)
                yield Instant("copy", boot.frozen_at_ms >= copy_at_ms, f"{how}: {said}")
                vm, boot, count = recovered, next_boot, count - len(taken) - 1
            self._delete(vm)
            yield from (one.result() for one in restores)

    def _made(self) -> Vm:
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
        log = self._stand.lab.disk(vm.node) / f"{_DATA[1:]}/vms/{vm.uuid}/console.log"
        return Listener(log)

    def _booted(self, vm: Vm) -> Ledger:
        """Once the guest has said what it has. Whoever listened before does so no longer."""
        self._listeners.close()
        return self._heard(vm, self._listeners.enter_context(self._listen(vm)))

    def _heard(self, vm: Vm, listener: Listener) -> Ledger:
        ledger = listener.ledger
        try:
            until(lambda: ledger.boot is not None or ledger.trouble, "it boots", PATIENCE_SECONDS)
        except Late as late:
            status = self._client.vm(vm.spec.name).status
            lines = "\n".join(listener.last_lines)
            raise Wrong(f"{vm.spec.name} is {status.state} ({status.message}):\n{lines}") from late
        if ledger.trouble:
            raise Wrong(f"{vm.spec.name}: {ledger.trouble}")
        return ledger

    def _under_way(self, boot: Ledger) -> None:
        """Until the guest is under load, has its agent if it is to, and a copy of that time."""
        assert boot.boot is not None
        if boot.boot % 2:
            self._client.wait_vm(NAME, [WaitCondition.AGENT], timeout_seconds=PATIENCE_SECONDS)
        since_ms = _now_ms()
        self._protect(NAME, _OFTEN)

        def is_copied() -> bool:
            time.sleep(0.4)  # each look is work for two daemons
            return self._client.vm(NAME).status.protection.taken_at_ms > since_ms

        until(is_copied, "it has a copy", PATIENCE_SECONDS)

    def _protect(self, name: str, protect: Protect) -> None:
        self._client.update_vm(VmSpec(name=name, protect=protect), update_mask=["protect"])

    def _random_time(self) -> None:
        time.sleep(self._random.uniform(0.1, 3.0))

    def _backup(self) -> tuple[VmBackup, int]:
        """A backup, and when it was asked for."""
        self._random_time()
        asked_ms = _now_ms()
        return self._client.backup_vm(NAME), asked_ms

    def _restored(self, backup: VmBackup, asked_ms: int, boot: Ledger, node: str) -> Instant:
        vm = self._client.restore_vm(
            NAME, backup=backup.id, node=node, new_name="restored", power=Power.RUNNING
        )
        self._protect(vm.spec.name, Protect())
        with self._listen(vm) as listener:
            said = judged(self._heard(vm, listener), boot, asked_ms)
        self._delete(vm)
        how = "incremental" if backup.incremental else "full"
        return Instant("backup", backup.quiesced, f"{how}, of {backup.node}, on {vm.node}: {said}")

    def _lost_and_recovered(self, vm: Vm, *, dies: bool) -> tuple[Vm, int]:
        """The VM on its next node, and when its copy was taken."""
        if dies:
            self._stand.lab("kill", vm.node)
        else:
            host, volume = self._stand.hosts[vm.node], self._client.volume(NAME)
            host.path(f"{_DATA}/vms/{vm.uuid}/root.qcow2").unlink()
            host.path(f"{_DATA}/volumes/{volume.uuid}.qcow2").unlink()
        self._client.recover_vm(NAME, from_node=vm.node, host_is_off=dies)
        self._protect(NAME, _SELDOM)
        self._client.wait_vm(NAME, [WaitCondition.RUNNING], timeout_seconds=PATIENCE_SECONDS)
        done = self._client.recover_vm(NAME, from_node=vm.node)  # the copy may have been newer
        assert done.vm is not None
        assert done.recovery is not None
        assert not done.changed
        if dies:
            self._comes_back(vm.node)
        return done.vm, done.recovery.copy_at_ms

    def _comes_back(self, node: str) -> None:
        self._stand.lab("start", node)
        (old,) = self._client.old_disks(NAME, node=node)

        def is_kept() -> bool:
            return self._client.old_disks(NAME, node=node)[0].state is OldDiskState.KEPT

        until(is_kept, "the old disks are set aside", PATIENCE_SECONDS)
        if self._stand.hosts[node].find("qemu-system"):
            raise Wrong(f"{node} is back, and runs a guest")
        self._client.delete_old_disk(old.id)

    def _delete(self, vm: Vm) -> None:
        self._client.delete_vm(vm.spec.name, force=True)
        self._client.wait_vm(vm.spec.name, [WaitCondition.ABSENT], timeout_seconds=PATIENCE_SECONDS)
        (disk,) = vm.spec.disks
        self._client.delete_volume(disk.volume)
        until(lambda: all(one.name != disk.volume for one in self._client.volumes()), "it is gone")


def _now_ms() -> int:
    return time.time_ns() // 1_000_000
