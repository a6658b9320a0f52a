"""Stages the extra files of an imported VM: its volumes, UEFI variables and TPM state.

The files are durable on this node before the command that creates the VM is proposed. If the
command came first, the node's control loop could see a volume that has no file yet, and would
create an empty file for it.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path

from msgspec.structs import replace

from blixard.aiokit.blocking import in_thread
from blixard.hypervisor.disks.overlay import read_header
from blixard.hypervisor.disks.pending import PendingFile
from blixard.hypervisor.disks.volume_files import remove_volume
from blixard.hypervisor.host import nvram_tpm
from blixard.hypervisor.host.files import remove_directory
from blixard.images.blobs.errors import storage_errors
from blixard.model.errors import BlixardError, Code
from blixard.model.formats.boot_state import BootState
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import Outcome
from blixard.model.vm import VmSpec
from blixard.model.volume import MIB
from blixard.services.base.generated_values import generate_uuid
from blixard.services.base.node_context import NodeContext

_UNKNOWN_OUTCOME_CODES = {Code.UNAVAILABLE, Code.DEADLINE_EXCEEDED, Code.INTERNAL}
"""Errors after which a proposed command may still be applied."""


class ExtraDisks:
    """The extra files of one VM. Create an instance with `stage_extra_disks`."""

    def __init__(self, node_ctx: NodeContext) -> None:
        self._node_ctx = node_ctx
        self._uuid = generate_uuid(node_ctx.random)
        self._files: dict[str, PendingFile] = {}
        self._sizes: dict[str, int] = {}
        self.boot_state = BootState()

    @property
    def is_empty(self) -> bool:
        """Whether there are no extra files, so that the VM could be created on any node."""
        return not self._files and self.boot_state == BootState()

    @asynccontextmanager
    async def create_volume(self, name: str) -> AsyncIterator[int]:
        """Provide an empty file, into which the caller writes a volume in qcow2 format."""
        path = self._node_ctx.files.volume(generate_uuid(self._node_ctx.random))
        with storage_errors(path.parent, f"create volume {name}"):
            file = await in_thread(partial(PendingFile, path), undo=PendingFile.close)
        self._files[name] = file
        yield file.fd
        with storage_errors(path.parent, f"write volume {name}"):
            await in_thread(file.flush)
            header = await in_thread(partial(read_header, Path(f"/proc/self/fd/{file.fd}")))
        assert header is not None, "the file is open"
        self.set_size(name, header.size_bytes)

    def set_size(self, name: str, size_bytes: int) -> None:
        """Record a volume's real size, which replaces the size that the source VM declared."""
        self._sizes[name] = max(1, -(-size_bytes // MIB))

    def with_actual_sizes(self, spec: VmSpec) -> VmSpec:
        """Return the spec with the real sizes of the volumes."""
        sizes = self._sizes
        disks = (
            replace(disk, size_mib=sizes.get(disk.volume, disk.size_mib)) for disk in spec.disks
        )
        return replace(spec, disks=tuple(disks))

    def with_uuids(self, body: c.ImportVm) -> c.ImportVm:
        """Return the command with the UUIDs under which the files are stored."""
        volumes = tuple(
            replace(volume, uuid=self._files[volume.name].path.stem)
            if volume.name in self._files
            else volume
            for volume in body.volumes
        )
        return replace(body, vm=replace(body.vm, uuid=self._uuid), volumes=volumes)

    async def publish_and_commit(
        self, spec: VmSpec, commit: Callable[[], Awaitable[Outcome]]
    ) -> Outcome:
        """Put the files in place, and then commit the command that creates the VM.

        If the command did not create the VM, the files are removed again. If the command's outcome
        is unknown, the files are kept.
        """
        try:
            with storage_errors(self._node_ctx.files.vms, f"store the files of {spec.name}"):
                await in_thread(partial(self._publish_files, spec))
        except BaseException:
            await in_thread(self._remove_files)
            raise
        try:
            outcome = await commit()
        except BlixardError as error:
            if error.code not in _UNKNOWN_OUTCOME_CODES:
                await in_thread(self._remove_files)
            raise
        if outcome.key != self._uuid:  # a concurrent duplicate of this call committed first
            await in_thread(self._remove_files)
        return outcome

    def close(self) -> None:
        """Close the files. Blocking."""
        for file in self._files.values():
            file.close()

    def _publish_files(self, spec: VmSpec) -> None:
        for file in self._files.values():
            file.publish()
        state = self.boot_state if spec.tpm else replace(self.boot_state, tpm=b"")
        nvram_tpm.write(self._node_ctx.files.vm(self._uuid), state, secure_boot=spec.secure_boot)

    def _remove_files(self) -> None:
        for file in self._files.values():
            remove_volume(file.path)
        remove_directory(self._node_ctx.vm_directory(self._uuid))


@asynccontextmanager
async def stage_extra_disks(node_ctx: NodeContext) -> AsyncIterator[ExtraDisks]:
    """Provide an empty `ExtraDisks`. Files that were not put in place are discarded on exit."""
    extra_disks = ExtraDisks(node_ctx)
    try:
        yield extra_disks
    finally:
        await in_thread(extra_disks.close)
