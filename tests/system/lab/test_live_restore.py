"""No acknowledged write is lost if the daemon, QEMU, the store or the host dies in a live restore.

The hosts are separate clusters, with QEMU 7.2 and QEMU 10. LIVE_RESTORE_LAB names a running lab.
"""

from __future__ import annotations

import os
import random
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from blixard.client import Client
from blixard.model.errors import BlixardError
from blixard.model.vm import DiskSpec, VmSpec, VmState, WaitCondition
from blixard.model.volume import MIB
from tests.support.clusters.lab import TIMEOUT_S, Lab
from tests.support.waiting import wait_until
from tests.system.lab.live_restore import held_daemon
from tests.system.lab.live_restore.guest import boot_sector, with_records
from tests.system.lab.moves.guest import counts
from tests.system.lab.moves.host import Host

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(TIMEOUT_S)]

NAME, DATA, SECONDS = "db", "/var/lib/blixard", 120
STORE = f"{DATA}/nas"
HOSTS = {"7.2": "node1", "10": "node2"}
UNIT = """[Unit]
StartLimitIntervalSec=0
[Service]
RestartSec=0
ExecStart=
ExecStart=/opt/blixard/bin/python /etc/blixard/held_daemon.py --config /etc/blixard/blixard.toml
"""
IMAGE = boot_sector() + random.Random(0).randbytes(MIB - 512)
VOLUMES = DiskSpec("data", 4), DiskSpec("fixed", 1, read_only=True)
BACKED_UP = [
    IMAGE + random.Random(1).randbytes(63 * MIB),
    *(random.Random(disk.volume).randbytes(disk.size_mib * MIB) for disk in VOLUMES),
]
CASES = [
    (phase, victim)
    for victim in ("daemon", "qemu", "store", "host")
    for phase in ("setup", "copy", "merge", "paused", "pivoted", "second-disk")
    if (phase, victim) != ("setup", "qemu")  # QEMU has not started yet.
]


class Site:
    """A host with a backup of the VM, but without the VM and its image."""

    def __init__(self, host: Host, directory: Path) -> None:
        self.host, self._directory = host, directory
        self._socket = directory / "api.sock"
        self.hold("")
        shutil.copy(held_daemon.__file__, host.path("/etc/blixard"))
        (drop_ins := host.path("/etc/systemd/system/blixardd.service.d")).mkdir(exist_ok=True)
        (drop_ins / "held.conf").write_text(UNIT)
        settings, stores = host.path("/etc/blixard/blixard.toml"), f'stores = {{ nas = "{STORE}" }}'
        settings.write_text(settings.read_text().replace("#stores = {}", stores))
        host.run(
            "sh", "-ec", "systemctl daemon-reload; systemctl restart blixardd", seconds=SECONDS
        )
        self.client = Client(f"unix://{self._socket}", timeout=SECONDS)
        self.reconnect()

    def reconnect(self) -> None:
        self._socket.unlink(missing_ok=True)
        self._socket.symlink_to(self.host.path("/run/blixard/api.sock"))
        wait_until(
            lambda: self.client.init_vm_backup_store("nas"),
            "the daemon is ready",
            SECONDS,
            ignore=lambda error: isinstance(error, BlixardError),
        )

    def back_up(self) -> None:
        raw, image = self._directory / "raw", self._directory / "image"
        raw.write_bytes(IMAGE)
        subprocess.run(["qemu-img", "convert", "-c", "-O", "qcow2", raw, image], check=True)
        self.client.upload_image(image, NAME, "1")
        spec = VmSpec(name=NAME, image=NAME, memory_mib=64, disk_mib=64, disks=VOLUMES)
        self.client.create_vm(spec)
        self.wait(WaitCondition.STOPPED)
        for path, content, start in zip(self.disks(), BACKED_UP, (MIB, 0, 0), strict=True):
            self.host.path("/var/tmp/raw").write_bytes(content[start:])
            write = f"write -s /var/tmp/raw {start} {len(content) - start}"
            self.host.run("qemu-io", "-c", write, path)
        self.client.backup_vm(NAME)

    def clear(self) -> None:
        self.hold("")
        if self.client.list_vms():
            is_cancelled = self.client.cancel_live_copy(NAME, discard_writes=True).changed
            if not is_cancelled:
                self.client.delete_vm(NAME, force=True)
            self.wait(WaitCondition.ABSENT)
            for volume in () if is_cancelled else self.client.volumes():
                self.client.delete_volume(volume.name)
            wait_until(lambda: not self.client.volumes(), "the volumes are deleted")
            self.client.delete_image(NAME, "1")

    def hold(self, phase: str) -> None:
        self.host.path(held_daemon.REACHED).write_text("")
        (draft := self.host.path(f"{held_daemon.HOLD}.new")).write_text(phase)
        draft.rename(self.host.path(held_daemon.HOLD))

    def reach(self, phase: str) -> None:
        self.hold(phase)
        reached = self.host.path(held_daemon.REACHED)
        wait_until(lambda: reached.read_text() == phase, self.status, SECONDS)

    def status(self) -> str:
        return str(self.client.vm(NAME).status)

    def wait(self, condition: WaitCondition) -> None:
        self.client.wait_vm(NAME, [condition], timeout_seconds=SECONDS)

    def disks(self) -> list[str]:
        volumes = (f"{DATA}/volumes/{self.client.volume(d.volume).uuid}.qcow2" for d in VOLUMES)
        return [f"{DATA}/vms/{self.client.vm(NAME).uuid}/root.qcow2", *volumes]

    def numbers(self) -> list[int]:
        logs = self.host.path(f"{DATA}/vms").glob("*/console.log")
        return counts("".join(log.read_text(errors="replace") for log in logs))

    def wait_for_records(self, count: int = 2) -> None:
        goal = len(self.numbers()) + count
        wait_until(lambda: len(self.numbers()) >= goal, self.status, SECONDS)

    def write_volume(self, expected: bytearray) -> None:
        """Write and zero parts of the volume, along the path of the guest's own requests."""
        offset, value = 512 * random.randrange(4096), random.randrange(1, 256)
        requests = f"write -P {value} {offset} 4096", f"write -z -u {offset + MIB} 256k", "flush"
        io = "qemu-io -d /machine/peripheral/ua-volume-data/virtio-backend"
        commands = (f"""qemu-monitor-command --hmp {NAME} '{io} "{each}"'""" for each in requests)
        self.host.run("virsh", "; ".join(commands))
        expected[offset : offset + 4096] = bytes([value]) * 4096
        expected[offset + MIB : offset + MIB + (256 << 10)] = bytes(256 << 10)

    def kill(self, victim: str, phase: str) -> None:
        """Kill a part, and bring it back. A phase that blocks the VM's worker ends here."""
        host, hold = self.host, {"setup": "copy", "paused": "", "pivoted": ""}.get(phase, phase)
        if victim == "store":
            away = host.path(STORE).rename(host.path(f"{STORE}.away"))
            host.kill("blixard.backups.store_io")
            self.hold(hold)
            if phase in {"copy", "merge"}:
                self.wait(WaitCondition.PAUSED)
            if hold == "copy":
                self.hold("merge")
                wait_until(lambda: "retrying" in self.status(), self.status, SECONDS)
            else:  # The merge needs no source.
                self.hold("")
                self.wait(WaitCondition.COPIED)
            away.rename(host.path(STORE))
        elif victim == "host":
            host.lab("kill", host.name)
            (host.lab.disk(host.name) / held_daemon.HOLD[1:]).write_text(hold)
            host.lab("start", host.name)
        else:
            host.kill("qemu-system" if victim == "qemu" else "held_daemon.py")
            self.hold(hold)
        self.reconnect()
        if victim == "qemu":  # A host starts its guests again by itself.
            is_off = {VmState.STOPPED, VmState.FAILED}.__contains__
            wait_until(lambda: is_off(self.client.vm(NAME).status.state), self.status, SECONDS)
            self.client.start_vm(NAME)

    def read_disk(self, path: str) -> bytes:
        assert not self.host.run("qemu-img", "snapshot", "-l", path), "a rollback point is left"
        self.host.run("qemu-img", "convert", "-O", "raw", path, "/var/tmp/raw")
        return self.host.path("/var/tmp/raw").read_bytes()


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    if existing := os.environ.get("LIVE_RESTORE_LAB"):
        yield Lab(existing)
        return
    lab = Lab("live-restore")
    try:
        lab("up", "--hosts", "2", "--release", "bookworm,trixie")
        yield lab
    finally:
        lab("down")


@pytest.fixture(scope="module", params=HOSTS)
def site(
    request: pytest.FixtureRequest, lab: Lab, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Site]:
    site = Site(Host(lab, HOSTS[request.param]), tmp_path_factory.mktemp("site"))
    assert f"version {request.param}." in site.host.run("qemu-system-x86_64", "--version")
    with site.client:
        if not site.client.vm_backups():
            site.clear()
            site.back_up()
        yield site


@pytest.mark.sampled(12)
@pytest.mark.parametrize(("phase", "victim"), CASES)
def test_no_acknowledged_record_is_lost(site: Site, phase: str, victim: str) -> None:
    site.clear()
    volume = bytearray(BACKED_UP[1])
    site.hold("setup" if phase == "setup" else "copy")
    site.client.restore_vm(NAME, live=True, new_identity=True)
    if phase != "setup":
        site.wait_for_records(9)  # The first records are in the image's part of the disk.
        site.write_volume(volume)
    site.reach(phase)
    if phase in {"merge", "second-disk"}:
        site.wait_for_records()
        site.write_volume(volume)
    guest = site.host.find("qemu-system", f"guest={NAME}")

    site.kill(victim, phase)
    site.wait_for_records()
    site.hold("")
    site.wait(WaitCondition.COPIED)
    site.wait_for_records()
    if guest and victim in {"daemon", "store"}:
        assert site.host.find("qemu-system", f"guest={NAME}") == guest
    site.client.stop_vm(NAME, force=True)
    site.wait(WaitCondition.STOPPED)

    numbers = site.numbers()
    assert numbers == sorted(set(numbers)), "a boot did not find an acknowledged record"
    root, *volumes = map(site.read_disk, site.disks())
    # The guest can have written one more record than it has printed.
    is_equal = [root == with_records(BACKED_UP[0], numbers[-1] + more) for more in (0, 1)]
    assert any(is_equal), "the root disk is not the backup plus the records"
    are_equal = volumes == [bytes(volume), BACKED_UP[2]]  # pytest would print both values
    assert are_equal, "a volume differs"
    assert ".live." not in site.host.run("virsh", "dumpxml", NAME)
