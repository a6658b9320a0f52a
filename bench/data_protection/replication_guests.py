"""The guests for bench.data_protection.replication: the test guest with a volume, which it writes
with direct I/O.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from bench.migration.hosts import CALL_SECONDS, NAMES, Hosts
from bench.report import CannotMeasure
from blixard.model.standby import EVERY_SECONDS_MAX, Protect
from blixard.model.vm import DiskSpec, Power, VmSpec, WaitCondition

IMAGE = "tiny-debian:1"
MIB = 1 << 20
_DATA_MIB = 32
_POLL_SECONDS = 0.05
_TRACE = "/sys/kernel/tracing"
_PREPARE = f"""
dd if=/dev/urandom of=/tmp/data bs=1M count={_DATA_MIB} iflag=fullblock
ln -s $(grep -l ^bench- /sys/block/vd*/serial | cut -d/ -f4) /dev/volume
mount -t tracefs tracefs {_TRACE}
echo 0 >{_TRACE}/tracing_on
echo 4096 >{_TRACE}/buffer_size_kb
echo 1 >{_TRACE}/events/block/block_rq_complete/enable
"""
_LONGEST_GAP = """
echo 0 >%(trace)s/tracing_on
awk '!/^#/ { for (i = 1; $i !~ /^[0-9]+\\.[0-9]+:$/; i++); now = $i + 0
  if (last && now - last > most) most = now - last; last = now }
  END { print most * 1000 }' %(trace)s/trace
""" % {"trace": _TRACE}  # noqa: UP031 - awk has braces of its own


class _Guest:
    def __init__(self, hosts: Hosts, name: str) -> None:
        self.name = name
        self.client, self.host = hosts.client, hosts.hosts[NAMES[0]]
        disks = (DiskSpec(volume=f"bench-{name}", size_mib=256),)
        spec = VmSpec(name=name, image=IMAGE, memory_mib=256, disks=disks)
        self.uuid = self.client.create_vm(spec, power=Power.RUNNING, on_node=NAMES[0]).uuid

    def prepare(self) -> None:
        """Wait for the guest agent, and allocate the entire volume."""
        self.client.wait_vm(self.name, [WaitCondition.AGENT], timeout_seconds=CALL_SECONDS)
        self._shell(_PREPARE)
        self.write(256)

    def write(self, mib: int) -> None:
        """Write `mib` MiB from the start of the volume."""
        self._shell(_write_script(mib))

    @contextmanager
    def keep_writing(self, mib: int) -> Iterator[None]:
        """Write `mib` MiB once, then keep rewriting them for the duration of the block."""
        self.write(mib)
        loop = f"while :; do {_write_script(mib, '[ -e /tmp/on ] || break')}; done"
        self._shell(f"touch /tmp/on; ({loop}; touch /tmp/off) >/dev/null 2>&1 &")
        yield
        self._shell("rm /tmp/on; until rm /tmp/off; do sleep 0.1; done")

    def write_rate(self, seconds: float, begin: Callable[[], object]) -> float:
        """Call `begin`, and return the guest's write rate in MiB/s over `seconds`."""
        before, began = self._bytes_written()
        begin()
        time.sleep(max(began + seconds - time.monotonic(), 0))
        after, ended = self._bytes_written()
        return (after - before) / MIB / (ended - began)

    def longest_stall_ms(self, mib: int, seconds: float, action: Callable[[], object]) -> float:
        """Return the longest write stall during `action`, observing for at least `seconds`."""
        with self.keep_writing(mib):
            self._shell(f": >{_TRACE}/trace; echo 1 >{_TRACE}/tracing_on")
            until = time.monotonic() + seconds
            action()
            time.sleep(max(until - time.monotonic(), 0))
            self._shell(f"echo 0 >{_TRACE}/tracing_on")
        return float(self._shell(_LONGEST_GAP))

    def _bytes_written(self) -> tuple[int, float]:
        """Return the bytes written so far, and the time of that reading."""
        words = self.host.run("virsh", "domblkstat", self.uuid).split()
        return int(words[words.index("wr_bytes") + 1]), time.monotonic()

    def _shell(self, script: str) -> str:
        items = list(self.client.exec_vm(self.name, ("sh", "-ec", script), timeout_seconds=600))
        if items[-1].exit_code:
            stderr = b"".join(item.stderr for item in items).decode(errors="replace")
            raise CannotMeasure(f"a command failed in guest {self.name}: {stderr}")
        return b"".join(item.stdout for item in items).decode()


class ReplicatedGuest(_Guest):
    """A replicated guest. Changing the interval triggers a checkpoint, which `sync_replica` relies
    on.
    """

    _long_interval = EVERY_SECONDS_MAX

    def prepare(self) -> None:
        """Prepare the guest and wait for a complete replica."""
        super().prepare()
        self.sync_replica()

    def set_interval(self, seconds: int) -> None:
        """Trigger a checkpoint now, and then at this interval."""
        spec = VmSpec(name=self.name, protect=Protect(copies=1, every_seconds=seconds))
        self.client.update_vm(spec, update_mask=("protect",))

    def sync_replica(self) -> None:
        """Wait until the replica has all earlier writes.

        The next checkpoint is far in the future.
        """
        now_ms, until = time.time() * 1000, time.monotonic() + CALL_SECONDS
        self._long_interval -= 1
        self.set_interval(self._long_interval)
        while (seen := self.client.vm(self.name).status.protection) and seen.taken_at_ms < now_ms:
            if time.monotonic() > until:
                raise CannotMeasure(f"the replica is not being updated: {seen.message}")
            time.sleep(_POLL_SECONDS)


class UnreplicatedGuest(_Guest):
    """A guest without replication."""

    _backups = 0

    def back_up(self) -> None:
        """Take an incremental backup with virsh and wait for it to finish."""
        number = self._backups = self._backups + 1
        since = f"<incremental>c{number - 1}</incremental>" if number > 1 else ""
        script = f"""
        cd /tmp
        echo '<domainbackup>{since}</domainbackup>' >backup.xml
        echo '<domaincheckpoint><name>c{number}</name></domaincheckpoint>' >checkpoint.xml
        virsh backup-begin {self.uuid} backup.xml checkpoint.xml
        while virsh domjobinfo {self.uuid} | grep -q Backup; do sleep 0.2; done
        """
        self.host.run("sh", "-ec", script)


def _write_script(mib: int, after_each: str = ":") -> str:
    step = min(mib, _DATA_MIB)
    return "; ".join(
        f"dd if=/tmp/data of=/dev/volume bs=256k count={4 * step} seek={4 * at} oflag=direct; "
        + after_each
        for at in range(0, mib, step)
    )
