"""Client methods that clone, export, import and adopt VMs."""

from __future__ import annotations

import os
from collections.abc import AsyncGenerator, Mapping, Sequence
from contextlib import aclosing
from functools import partial
from pathlib import Path

from blixard.aiokit.blocking import in_thread
from blixard.client.calls.base import Calls
from blixard.client.calls.vms import vm_of
from blixard.client.download import FileTarget
from blixard.client.upload import Progress
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.foreign import ForeignDomain
from blixard.model.vm import Power, Vm, VmSpec


class VmCopyCalls(Calls):
    """AsyncClient's methods for cloning, exporting, importing and adopting VMs."""

    async def clone_vm(
        self,
        name: str,
        spec: VmSpec,
        *,
        update_mask: Sequence[str] = (),
        power: Power | None = None,
        tenant: str = "",
        from_snapshot: str = "",
    ) -> Vm:
        """Clone the VM `name`, from its current disks or from a snapshot.

        `spec` has the clone's name and the fields to override. Use `wait_vm` to wait until the
        clone is ready.
        """
        request = r.CloneVmRequest(
            name=name,
            spec=spec,
            update_mask=tuple(update_mask),
            power=power,
            tenant=tenant,
            from_snapshot=from_snapshot,
        )
        return vm_of(await self._unary(request, r.VmReply))

    async def export_vm(
        self,
        name: str,
        path: str | os.PathLike[str],
        *,
        overwrite: bool = False,
        progress: Progress | None = None,
    ) -> int:
        """Export a stopped VM to a local archive, and return the archive's size.

        The file appears only after it is complete and verified.

        :raises BlixardError: for field ``path``: INVALID_ARGUMENT if the file cannot be written,
            ALREADY_EXISTS if it exists. INTERNAL if the data was corrupted in transit.
        """
        target = await in_thread(
            lambda: FileTarget(Path(path), overwrite=overwrite), undo=FileTarget.discard
        )
        try:
            last = r.VmArchivePart()
            async with aclosing(
                self._stream_items(r.ExportVmRequest(name=name), r.VmArchivePart)
            ) as parts:
                async for last in parts:
                    await in_thread(partial(target.write, last.zeros, last.data))
                    if progress is not None and last.total_bytes:
                        progress(target.size, last.total_bytes)
            if not last.sha256:
                raise BlixardError(
                    Code.INTERNAL, "the archive was truncated in transit: export it again"
                )
            await in_thread(lambda: target.finish(last.sha256, doubt="export it again"))
        finally:
            await in_thread(target.discard)
        return target.size

    async def import_vm(
        self,
        path: str | os.PathLike[str],
        *,
        name: str = "",
        power: Power | None = None,
        vcpus: int = 0,
        memory_mib: int = 0,
        disk_mib: int = 0,
        hostname: str = "",
        progress: Progress | None = None,
        tenant: str = "",
        networks: Sequence[str] = (),
        directories: Sequence[str | os.PathLike[str]] = (),
        files: Mapping[str, str | os.PathLike[str]] | None = None,
        dry_run: bool = False,
        root_disk: str = "",
    ) -> Vm:
        """Create a VM from a local archive, or from another hypervisor's VM description.

        The file is an archive from `export_vm`, an OVA, or a description: an OVF file, a Proxmox
        configuration or a libvirt domain XML. A description refers to other files, such as disks.
        These are looked up in the description's directory and in `directories`. Alternatively,
        `files` maps a disk's label to its path.

        Arguments override the file's values. `networks` has one network per interface, or one for
        all interfaces. `root_disk` is the label or file name of the disk that becomes the root
        disk; the default is the boot disk. Differences from the original VM are reported as
        warnings. `dry_run` creates nothing, and returns the VM that would be created.

        :raises BlixardError: INVALID_ARGUMENT for field ``path`` if a file is unreadable;
            FAILED_PRECONDITION if a disk is in use.
        """
        from blixard.client import machine_body  # noqa: PLC0415 - XML is slow to import

        body = await machine_body.body_of(
            Path(path),
            directories=[Path(directory) for directory in directories],
            files={label: Path(file) for label, file in (files or {}).items()},
            dry_run=dry_run,
            progress=progress,
            root_disk=root_disk,
        )
        request = r.ImportVmRequest(
            name=name,
            power=power,
            vcpus=vcpus,
            memory_mib=memory_mib,
            disk_mib=disk_mib,
            hostname=hostname,
            tenant=tenant,
            networks=tuple(networks),
            dry_run=dry_run,
            root_disk=root_disk,
        )
        return vm_of(await self._upload_call(request, r.VmReply, body))

    async def foreign_domains(self) -> tuple[ForeignDomain, ...]:
        """List the connected node's unmanaged libvirt domains, sorted by name."""
        request = r.ListForeignDomainsRequest()
        return (await self._unary(request, r.ListForeignDomainsReply)).domains

    async def adopt_vm(
        self,
        domain: str,
        spec: VmSpec,
        *,
        update_mask: Sequence[str] = (),
        power: Power | None = None,
        tenant: str = "",
        networks: Sequence[str] = (),
        dry_run: bool = False,
        live: bool = False,
    ) -> AsyncGenerator[r.AdoptProgress, None]:
        """Create a VM from an unmanaged libvirt domain by copying its disks.

        The method streams the progress, and the last item has the VM. `spec` has the VM's name and
        the fields to override. `networks`, `dry_run` and the warnings are as for `import_vm`.
        With `live`, `domain` names an import that the playbook ``live_import`` has prepared.
        """
        request = r.AdoptVmRequest(
            domain=domain,
            spec=spec,
            update_mask=tuple(update_mask),
            power=power,
            tenant=tenant,
            networks=tuple(networks),
            dry_run=dry_run,
            live=live,
        )
        async with aclosing(self._stream_items(request, r.AdoptProgress)) as items:
            async for item in items:
                yield item
