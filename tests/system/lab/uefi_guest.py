"""A Debian guest with UEFI, a TPM and a volume, whose state a test can set and check."""

from __future__ import annotations

from blixard.model.operation import DataPath, MigrationWay
from blixard.model.vm import DiskSpec, Firmware, VmSpec, WaitCondition
from tests.hypervisor.agent_guests import BOOT_SECONDS
from tests.support.vm import tpm
from tests.support.waiting import wait_until
from tests.system.lab.moves.cluster import WITNESS, LabEnvironment
from tests.system.lab.moves.invariants import placement_problems

NAME = "secure"
SPEC = VmSpec(
    name=NAME,
    image="tiny:1",
    memory_mib=256,
    firmware=Firmware.UEFI,
    tpm=True,
    disks=(DiskSpec(volume="secure-data", size_mib=16),),
)


class UefiGuest:
    """Stores a word in the guest's memory, volume and TPM."""

    def __init__(self, env: LabEnvironment, observer: str = WITNESS) -> None:
        self._env, self._client = env, env.client(observer)

    def shell(self, line: str) -> bytes:
        self._client.wait_vm(NAME, [WaitCondition.AGENT], timeout_seconds=BOOT_SECONDS)
        return b"".join(reply.stdout for reply in self._client.exec_vm(NAME, ["sh", "-c", line]))

    def store(self, word: str) -> None:
        # Unlike fsync, sync does not flush the cache of a disk that has no mounted file system.
        self.shell(f"printf {word} | tee /run/word | dd of=/dev/vdc conv=fsync")
        self.shell(tpm.store_shell_line(word.encode()))

    def check(self, word: str, *, memory: bool = True) -> None:
        on_volume = self.shell("echo 3 >/proc/sys/vm/drop_caches; head -c 8 /dev/vdc")
        assert on_volume == word.encode(), f"the volume holds {on_volume!r}"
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
        wait_until(
            lambda: not any(placement_problems(self._env, NAME)), f"only {target} has the VM"
        )
