"""A UEFI guest with a TPM is snapshotted, live-migrated and reverted, on Debian 12 and 13."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from blixard.model.operation import DataPath, MigrationWay
from blixard.model.vm import DiskSpec, Firmware, Power, VmSpec, WaitCondition
from tests.hypervisor.agent_guests import BOOT_SECONDS, IMAGE
from tests.support.clusters.lab import TIMEOUT_S
from tests.support.vm import tpm
from tests.system.lab.moves.cluster import LabEnvironment, lab_environment, until
from tests.system.lab.moves.invariants import placement_problems

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(2 * TIMEOUT_S)]

NEW, OLD, OTHER_NEW = "node1", "node2", "node3"
NAME = "secure"


@pytest.fixture(scope="module")
def env() -> Iterator[LabEnvironment]:
    with lab_environment("snapshots", release="trixie,bookworm") as created:
        created.client().upload_image(IMAGE, "tiny", "1")
        yield created


class Guest:
    """Stores a word in the guest's memory, volume and TPM."""

    def __init__(self, env: LabEnvironment) -> None:
        self._env, self._client = env, env.client()

    def shell(self, line: str) -> bytes:
        self._client.wait_vm(NAME, [WaitCondition.AGENT], timeout_seconds=BOOT_SECONDS)
        return b"".join(reply.stdout for reply in self._client.exec_vm(NAME, ["sh", "-c", line]))

    def store(self, word: str) -> None:
        self.shell(f"printf {word} | tee /run/word >/dev/vdc; sync")
        self.shell(tpm.store_shell_line(word.encode()))

    def check(self, word: str, *, memory: bool = True) -> None:
        on_volume = self.shell("echo 3 >/proc/sys/vm/drop_caches; head -c 8 /dev/vdc")
        assert on_volume == word.encode()
        assert word.encode() in self.shell(tpm.READ_SHELL_LINE)
        assert self.shell("cat /run/word") == (word.encode() if memory else b"")

    def variables(self) -> bytes:
        vm = self._client.vm(NAME)
        return (
            self._env.hosts[vm.node].path(f"/var/lib/blixard/vms/{vm.uuid}/nvram.fd").read_bytes()
        )

    def snapshot(self, name: str) -> bytes:
        """Take a snapshot, and return the UEFI variables at that time."""
        self._client.create_snapshot(NAME, name)
        self._client.wait_snapshot(NAME, name)
        return self.variables()

    def revert(self, name: str) -> None:
        self._client.revert_vm(NAME, name)
        self._client.wait_snapshot(NAME, name)

    def migrate(self, target: str, path: DataPath) -> None:
        operation = self._client.operation(self._env.migrate(self._client.vm(NAME), target))
        assert operation.data_path is not None
        assert (operation.way, operation.data_path.path) == (MigrationWay.LIVE, path)
        until(lambda: not any(placement_problems(self._env, NAME)), f"only {target} has the VM")


def test_uefi_guest_with_a_tpm_is_snapshotted_migrated_and_reverted(env: LabEnvironment) -> None:
    client, guest = env.client(), Guest(env)
    spec = VmSpec(
        name=NAME,
        image="tiny:1",
        memory_mib=256,
        firmware=Firmware.UEFI,
        tpm=True,
        disks=(DiskSpec(volume="data", size_mib=16),),
    )
    client.create_vm(spec, power=Power.RUNNING, on_node=NEW)
    guest.store("original")
    running_variables = guest.snapshot("running")
    guest.store("shutdown")
    client.stop_vm(NAME, force=True)
    client.wait_vm(NAME, [WaitCondition.STOPPED])
    stopped_variables = guest.snapshot("stopped")
    client.start_vm(NAME)
    guest.store("modified")
    assert guest.variables() != stopped_variables, "the firmware counts the boots in a variable"

    guest.migrate(OTHER_NEW, DataPath.NATIVE)
    guest.check("modified")
    guest.revert("running")
    guest.check("original")
    assert guest.variables() == running_variables

    guest.migrate(OLD, DataPath.TUNNEL)
    guest.store("debian12")
    guest.snapshot("old-host")
    guest.revert("running")
    guest.check("original")
    guest.revert("stopped")
    assert guest.variables() == stopped_variables
    client.start_vm(NAME)
    guest.check("shutdown", memory=False)

    guest.migrate(NEW, DataPath.TUNNEL)
    guest.revert("old-host")
    guest.check("debian12")
    assert guest.variables() == running_variables
