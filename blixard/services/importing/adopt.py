"""Lists, adopts and discards libvirt domains that Blixard does not manage.

Adoption copies a domain into a new VM. The original domain and its disks are never modified.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import aclosing
from functools import partial
from pathlib import Path

import structlog
from msgspec.structs import replace

from blixard.aiokit.blocking import in_thread
from blixard.foreign_vms import fitting
from blixard.foreign_vms.machine import Machine
from blixard.hypervisor.contract.adoption import discardable
from blixard.hypervisor.disks.volume_files import remove_volume
from blixard.hypervisor.host import nvram_tpm
from blixard.images.blobs.stored import StoredImage
from blixard.images.blobs.verify import Progress
from blixard.model import requests as r
from blixard.model.boot_state import BootState, tpm_in, variables_in
from blixard.model.errors import BlixardError, Code
from blixard.model.foreign import ForeignDomain
from blixard.model.image import ImageFormat
from blixard.model.vm import Vm, VmSpec
from blixard.scheduler.vm.update import given_fields
from blixard.services.base.context import Request
from blixard.services.base.node_context import Core
from blixard.services.images.orphan_sweep import Arrivals
from blixard.services.images.progress import Finished, watched
from blixard.services.importing import orphans
from blixard.services.importing.export import scratch
from blixard.services.importing.extra_disks import Cargo, loading
from blixard.services.importing.register import Landing, made_by

_log = structlog.get_logger(__name__)


async def list_foreign_domains(
    ctx: Request, request: r.ListForeignDomainsRequest
) -> r.ListForeignDomainsReply:
    """List this node's unmanaged domains, each with the reason if it cannot be adopted."""
    domains = await ctx.core.hypervisor().foreign(orphans.left(ctx.core))
    volumes = await in_thread(partial(orphans.volumes, ctx.core))
    return r.ListForeignDomainsReply(domains=(*domains, *volumes))


async def discard_foreign_domain(
    ctx: Request, request: r.DiscardForeignDomainRequest
) -> r.DiscardForeignDomainReply:
    """Remove an orphaned domain or volume, which the cluster no longer has a record of."""
    if request.domain.startswith(orphans.VOLUME):
        volume = discardable(await in_thread(partial(orphans.volumes, ctx.core)), request.domain)
        await in_thread(partial(remove_volume, Path(volume.disk_path)))
    else:
        await ctx.core.hypervisor().discard_foreign(request.domain, orphans.left(ctx.core))
    _log.warning(
        "removed orphaned domain or volume", domain=request.domain, by=ctx.call.principal.name
    )
    return r.DiscardForeignDomainReply()


def adopt_vm(
    arrivals: Arrivals,
) -> Callable[[Request, r.AdoptVmRequest], AsyncIterator[r.AdoptProgress]]:
    """Return the AdoptVm handler. Its last item warns about differences from the domain."""

    async def handle(ctx: Request, request: r.AdoptVmRequest) -> AsyncIterator[r.AdoptProgress]:
        core = ctx.core
        if (known := ctx.repeated()) is not None:
            yield r.AdoptProgress(vm=made_by(core, known, request.spec.name))
            return
        domain, machine = await core.hypervisor().describe(request.domain, orphans.left(core))
        own = fitting.spec_for(machine, request.spec.name, core.state.macs)
        spec, volumes = _wished(machine, own, request), [disk.volume for disk in own.disks]
        landing = Landing(ctx, spec, request.power, volumes=volumes)
        vm: Vm | None = None
        async with arrivals.importing(), loading(core) as cargo:
            cargo.boot_state = await _boot_state(core, domain, machine, spec)
            if request.dry_run:
                vm = landing.foresee(cargo, machine.disks[0].size_bytes)
            else:
                landing.check(cargo, machine.disks[0].size_bytes)
                copy = partial(_copied, core, domain.name, volumes, cargo)
                work = watched(copy, name=f"adopt {domain.name}", total_bytes=0)
                async with aclosing(work) as items:
                    async for item in items:
                        if isinstance(item, Finished):
                            outcome = await landing.commit(item.result, cargo)
                            vm = made_by(core, outcome, spec.name)
                        else:
                            yield r.AdoptProgress(done_bytes=item[0], total_bytes=item[1])
        made = vm.spec if vm and vm.node else spec
        differences = fitting.differences(machine, made, cargo.boot_state)
        yield r.AdoptProgress(vm=vm, warnings=differences)

    return handle


def _wished(machine: Machine, own: VmSpec, request: r.AdoptVmRequest) -> VmSpec:
    """Return the domain's spec with the caller's overrides. The caller's volumes are appended."""
    given = given_fields(request.spec, request.update_mask)
    spec = fitting.overridden(own, {name: getattr(request.spec, name) for name in given})
    disks = own.disks + (request.spec.disks if "disks" in given else ())
    networks = request.networks
    if "nics" not in given:
        networks = fitting.connected_networks(machine, networks)
    return replace(spec, disks=disks, nics=fitting.on_networks(spec.nics, networks))


async def _boot_state(
    core: Core, domain: ForeignDomain, machine: Machine, spec: VmSpec
) -> BootState:
    variables = tpm = b""
    # UEFI variables from a domain without Secure Boot have no keys, and would allow any loader.
    if machine.variables is not None and machine.secure_boot >= spec.secure_boot:
        variables = await in_thread(partial(nvram_tpm.read, Path(machine.variables.file)))
    if machine.tpm_state is not None:
        tpm = await core.hypervisor().tpm_of(domain.uuid)
    return BootState(variables=variables_in(variables), tpm=tpm_in(tpm))


async def _copied(
    core: Core, domain: str, volumes: Sequence[str], cargo: Cargo, progress: Progress
) -> StoredImage:
    """Copy the first disk to the image store and the others to `cargo`. Return the image."""
    task = asyncio.current_task()
    assert task is not None

    async def proceed(done: int, total: int) -> bool:
        progress(done, total)
        return not task.cancelling()

    async def copy(disk: int, fd: int) -> ImageFormat:
        export = core.hypervisor().export_foreign
        format_ = await export(domain, fd, proceed, orphans.left(core), disk=disk)
        if format_ is None:
            raise BlixardError(Code.UNAVAILABLE, "this node is stopping", retry_after=1.0)
        return format_

    async with scratch(core) as file:
        root = file.fileno()
        declared = (await copy(0, root)).value
        # Copy without gaps: the domain is guaranteed to stay off only while a copy is running.
        for place, name in enumerate(volumes, 1):
            async with cargo.volume(name) as fd:
                await copy(place, fd)
        return await core.images.import_fd(root, declared_format=declared, progress=progress)
