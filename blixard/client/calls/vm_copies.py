"""VMs made from other ones, from archives and from foreign domains."""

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
    """A group of AsyncClient's calls."""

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
        """Create a VM like `name`, with copies of its disks as they are, or were in a snapshot.

        `spec` has the new VM's name and what is to differ; `wait_vm` tells when it is made.
        """
        request = r.CloneVmRequest(
            name=name,
            spec=spec,
            update_mask=tuple(update_mask),
            power=power,
            tenant=tenant,
            from_snapshot=from_snapshot,
        )
        return vm_of(await self._ask(request, r.VmReply))

    async def export_vm(
        self,
        name: str,
        path: str | os.PathLike[str],
        *,
        overwrite: bool = False,
        progress: Progress | None = None,
    ) -> int:
        """Write a VM that is off to a local archive, which appears only whole; its length.

        :raises BlixardError: field ``path``: INVALID_ARGUMENT where it cannot be written,
            ALREADY_EXISTS where it is there; INTERNAL for bytes that changed on the way.
        """
        target = await in_thread(
            lambda: FileTarget(Path(path), overwrite=overwrite), undo=FileTarget.discard
        )
        try:
            last = r.VmArchivePart()
            async with aclosing(
                self._items(r.ExportVmRequest(name=name), r.VmArchivePart)
            ) as parts:
                async for last in parts:
                    await in_thread(partial(target.write, last.zeros, last.data))
                    if progress is not None and last.total_bytes:
                        progress(target.size, last.total_bytes)
            if not last.sha256:
                raise BlixardError(Code.INTERNAL, "the archive was cut on its way: export it again")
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
        """Create a VM from a local file; what is given replaces what that says.

        The file is an archive of `export_vm`, an OVA, or a description: an OVF, a configuration of
        Proxmox or a libvirt domain's XML. A description's files lie beside it or in `directories`,
        or `files` names them by their labels. `networks` are those of its cards: one for each, or
        one for all. What differs from the machine comes as warnings; with `dry_run` nothing is
        made, and the VM is as it would be. `root_disk` is the label or file name of the disk that
        becomes the root disk; by default that is the disk that the machine boots from.

        :raises BlixardError: INVALID_ARGUMENT with field ``path`` where it cannot be read;
            FAILED_PRECONDITION where a disk is in use.
        """
        from blixard.client.machine_body import body_of  # noqa: PLC0415 - XML slows every start

        body = await body_of(
            Path(path),
            directories=[Path(one) for one in directories],
            files={label: Path(one) for label, one in (files or {}).items()},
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
        return vm_of(await self._send(request, r.VmReply, body))

    async def foreign_domains(self) -> tuple[ForeignDomain, ...]:
        """The domains of the node that is called that are not the cluster's, by name."""
        request = r.ListForeignDomainsRequest()
        return (await self._ask(request, r.ListForeignDomainsReply)).domains

    async def discard_foreign_domain(self, domain: str) -> None:
        """Remove a domain that is left of a VM which the cluster no longer has, with its disk."""
        request = r.DiscardForeignDomainRequest(domain=domain)
        await self._ask(request, r.DiscardForeignDomainReply)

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
    ) -> AsyncGenerator[r.AdoptProgress, None]:
        """Create a VM from a foreign domain, with copies of its disks; the last item has the VM.

        `spec` has the VM's name and what is to differ from the domain. `networks`, `dry_run` and
        the warnings are as for `import_vm`.
        """
        if dry_run or networks:  # over gRPC an older daemon would not see them, and go ahead
            listed = await self.foreign_domains()
            if any(one.name == domain and not (one.problem or one.disk_paths) for one in listed):
                message = "this daemon knows neither dry_run nor networks: upgrade it first"
                raise BlixardError(Code.UNSUPPORTED, message)
        request = r.AdoptVmRequest(
            domain=domain,
            spec=spec,
            update_mask=tuple(update_mask),
            power=power,
            tenant=tenant,
            networks=tuple(networks),
            dry_run=dry_run,
        )
        async with aclosing(self._items(request, r.AdoptProgress)) as items:
            async for item in items:
                yield item
