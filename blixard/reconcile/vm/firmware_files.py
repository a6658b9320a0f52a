"""Reads, checks and replaces the TPM state and the UEFI variables of a VM on this node."""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial

from blixard.aiokit.blocking import in_thread
from blixard.hypervisor.contract.backend import Backend
from blixard.hypervisor.host import nvram_tpm
from blixard.hypervisor.host.layout import VmFiles
from blixard.model.formats.boot_state import BootState
from blixard.model.replicated.firmware_state import (
    FirmwarePart,
)
from blixard.model.replicated.records import VmRecord
from blixard.reconcile.ports import ReconcilePorts
from blixard.state.vm.firmware_state import (
    created_parts,
    intact_parts,
    missing_parts,
    require_firmware,
    used_parts,
)


class FirmwareFiles:
    """The firmware state of a VM whose domain is defined."""

    def __init__(self, backend: Backend, files: VmFiles, vm: VmRecord) -> None:
        self._backend = backend
        self._vm = vm
        self._variables = files.uefi_variables(secure_boot=vm.spec.secure_boot)

    @classmethod
    def of(cls, ports: ReconcilePorts, vm: VmRecord) -> FirmwareFiles:
        """Return the files for a control loop."""
        return cls(ports.backend, ports.files(vm.uuid), vm)

    async def read(self) -> BootState:
        """Return the content of the files, which may be damaged."""
        return BootState(
            variables=await in_thread(partial(nvram_tpm.read, self._variables)),
            tpm=await self._backend.read_tpm_state(self._vm.uuid) if self._vm.spec.tpm else b"",
        )

    async def is_emptied(self, part: FirmwarePart, content: BootState) -> bool:
        """Return whether a part's file exists although `read` has returned no content for it."""
        if part is FirmwarePart.TPM:
            return not content.tpm and await self._backend.has_tpm_state(self._vm.uuid)
        return not content.variables and await in_thread(self._variables.exists)

    async def missing(self) -> tuple[FirmwarePart, ...]:
        """Return the parts that have existed, and are now missing or damaged."""
        return missing_parts(self._vm, await self.read()) if created_parts(self._vm) else ()

    async def require(self, action: str) -> None:
        """Raise FAILED_PRECONDITION if a part is missing. `action` follows "cannot be"."""
        require_firmware(self._vm, await self.missing(), action)

    async def replace(self, parts: Iterable[FirmwarePart], content: BootState) -> None:
        """Replace parts while the guest is off. Empty content removes a part.

        An intact part is never replaced, because someone may have put the original file back.
        """
        intact = intact_parts(self._vm.spec, await self.read())
        for part in set(parts).intersection(used_parts(self._vm.spec)).difference(intact):
            if part is FirmwarePart.TPM:
                await self._backend.write_tpm_state(self._vm.uuid, content.tpm)
            else:
                await in_thread(
                    partial(nvram_tpm.write_or_remove, self._variables, content.variables)
                )
