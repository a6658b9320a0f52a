"""Other features meet a guest whose image is still arriving, and none of its writes is lost."""

from __future__ import annotations

import random
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from blixard.model.errors import BlixardError
from blixard.model.image import ImageRules
from blixard.model.operation import OperationState
from blixard.model.standby import Protect
from blixard.model.vm import Power, SnapshotState, VmSpec, VmState, WaitCondition
from blixard.model.volume import MIB
from tests.support.clusters.lab import TIMEOUT_S
from tests.support.waiting import wait_until
from tests.system.lab.moves.cluster import (
    MEMORY_MIB,
    TIMEOUT_SECONDS,
    WITNESS,
    LabEnvironment,
    lab_environment,
)
from tests.system.lab.moves.guest import boot_sector, boots, counts
from tests.system.lab.moves.host import Host
from tests.system.lab.onto_replica.guest import COUNTING_BYTES, DATA, erase_numbers

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(2 * TIMEOUT_S)]

FIRST, SECOND = "node1", "node2"
PADDING_MIB = 96
KIB_PER_SECOND = 256
"""At this rate, the padding needs several minutes to arrive."""
WAIT_SECONDS = 3 * TIMEOUT_SECONDS


class StreamingGuest:
    """A counting guest on the first host, whose image only the third host has."""

    def __init__(self, env: LabEnvironment, name: str, directory: Path, copies: int = 0) -> None:
        self.env, self.client, self.name = env, env.client(), name
        padding = random.randbytes(PADDING_MIB * MIB)
        self._image = boot_sector(writing=True).ljust(COUNTING_BYTES, b"\0") + padding
        (image := directory / "image").write_bytes(self._image)
        env.fault_filter.throttle_images(KIB_PER_SECOND)
        self.client.upload_image(image, name, "1")
        spec = VmSpec(name=name, image=name, memory_mib=MEMORY_MIB, protect=Protect(copies=copies))
        self.uuid = self.client.create_vm(spec, power=Power.RUNNING, on_node=FIRST).uuid
        self.wait_until_counting()
        assert self.is_streaming

    @property
    def is_streaming(self) -> bool:
        return self.client.vm(self.name).status.streaming

    @property
    def host(self) -> Host:
        return self.env.hosts[self.client.vm(self.name).node]

    def console(self) -> str:
        log = self.host.path(f"{DATA}/vms/{self.uuid}/console.log")
        return log.read_text(errors="replace") if log.exists() else ""

    def wait_until_counting(self) -> int:
        """Wait for further numbers, and return the highest number that the guest has written."""
        states = {VmState.RUNNING, VmState.MIGRATING}  # a migration may be waiting for the image
        wait_until(
            lambda: self.client.vm(self.name).status.state in states, "the VM runs", WAIT_SECONDS
        )
        before = len(counts(self.console()))
        wait_until(
            lambda: len(counts(self.console())) > before + 8, "the guest counts", WAIT_SECONDS
        )
        return max(counts(self.console()))

    def let_image_arrive(self) -> None:
        assert self.is_streaming, "the image has arrived too early for the test"
        self.env.fault_filter.heal()
        wait_until(lambda: not self.is_streaming, "the disk uses the local image", WAIT_SECONDS)

    def check_disk(self, counted: int) -> None:
        """Power off, and assert that the disk has the image and the numbers up to `counted`."""
        self.client.stop_vm(self.name, force=True)
        self.client.wait_vm(self.name, [WaitCondition.STOPPED], timeout_seconds=WAIT_SECONDS)
        root_disk, raw_copy = f"{DATA}/vms/{self.uuid}/root.qcow2", "/var/tmp/disk.raw"
        self.host.run("qemu-img", "convert", "-U", "-O", "raw", root_disk, raw_copy)
        disk = bytearray(self.host.path(raw_copy).read_bytes())
        assert erase_numbers(disk) >= counted
        is_equal = disk[: len(self._image)] == self._image  # pytest would print both values
        assert is_equal, "the disk differs from its image"


def add_backup_store(host: Host) -> None:
    (host.lab.directory / "shared/backups").mkdir(exist_ok=True)
    settings = host.path("/etc/blixard/blixard.toml")
    stores = 'stores = { shared = "/mnt/shared/backups" }'
    settings.write_text(settings.read_text().replace("#stores = {}", stores))
    host.run("systemctl", "restart", "blixardd", seconds=WAIT_SECONDS)


@pytest.fixture(scope="module")
def lab_cluster() -> Iterator[LabEnvironment]:
    with lab_environment("streaming", prepare=add_backup_store) as env:
        rules = ImageRules(predict=False, streaming=True)
        env.client().set_image_rules(rules, ["predict", "streaming"])
        env.client().cordon_node(WITNESS)
        env.first.run("blixard", "vm", "backup", "init")
        yield env


@pytest.fixture
def env(lab_cluster: LabEnvironment) -> Iterator[LabEnvironment]:
    lab_cluster.make_witness_leader()
    yield lab_cluster
    lab_cluster.reset(None)


def test_snapshot_backup_and_replica_follow_the_switch(env: LabEnvironment, tmp_path: Path) -> None:
    guest = StreamingGuest(env, "protected", tmp_path, copies=1)
    client, name = guest.client, guest.name
    counted = guest.wait_until_counting()
    assert client.create_snapshot(name, "early").state is SnapshotState.CREATING
    with ThreadPoolExecutor(1) as thread:
        backup = thread.submit(env.first.run, "blixard", "vm", "backup", name, seconds=TIMEOUT_S)
        guest.wait_until_counting()
        assert not backup.done()
        guest.let_image_arrive()
        backup.result()
    client.wait_snapshot(name, "early", timeout_seconds=WAIT_SECONDS)
    env.first.run("blixard", "vm", "backup", "verify", name)

    def has_replica() -> bool:
        protection = client.vm(name).status.protection
        return protection is not None and protection.taken_at_ms > 0

    def has_failed_over() -> bool:
        try:
            client.recover_vm(name, SECOND, host_is_off=True)
        except BlixardError:  # the lost node has not been unreachable for long enough
            return False
        return True

    wait_until(has_replica, "the replica is complete", WAIT_SECONDS)
    env.lab("kill", FIRST)
    wait_until(has_failed_over, "the VM can fail over")
    client.wait_vm(name, [WaitCondition.RUNNING], timeout_seconds=WAIT_SECONDS)
    guest.check_disk(counted)
    client.delete_vm(name, force=True)


def test_drain_follows_a_power_loss_and_a_restart(env: LabEnvironment, tmp_path: Path) -> None:
    guest = StreamingGuest(env, "drained", tmp_path)
    counted = guest.wait_until_counting()
    env.lab("kill", FIRST)
    env.lab("start", FIRST)
    wait_until(lambda: boots([guest.console()]) == 2, "the guest has booted again", WAIT_SECONDS)
    env.first.run("systemctl", "restart", "blixardd", seconds=WAIT_SECONDS)
    env.make_witness_leader()
    guest.wait_until_counting()

    drain = guest.client.drain_node(FIRST).operation
    assert drain is not None
    counted = max(counted, guest.wait_until_counting())
    assert guest.host.name == FIRST
    guest.let_image_arrive()
    ended = guest.client.wait_operation(drain.id, timeout_seconds=WAIT_SECONDS)
    assert ended.state is OperationState.COMPLETED, ended.message
    assert guest.host.name == SECOND
    guest.wait_until_counting()
    assert boots([guest.console()]) <= 2, "the guest has lost its memory"
    guest.check_disk(counted)
