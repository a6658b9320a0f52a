"""Lists and adopts libvirt domains that Blixard does not manage.

Adoption copies a domain into a new VM. The original domain and its disks are never modified.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import aclosing
from functools import partial
from pathlib import Path

from blixard.aiokit.blocking import in_thread
from blixard.foreign_vms import conversion
from blixard.foreign_vms.machine import Machine
from blixard.hypervisor.contract.adoption import OrphanPredicate
from blixard.hypervisor.host import nvram_tpm
from blixard.images.blobs.stored import StoredImage
from blixard.images.blobs.verify import ProgressListener
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.foreign import ForeignDomain
from blixard.model.formats.boot_state import BootState, tpm_in, variables_in
from blixard.model.image import ImageFormat
from blixard.model.vm import Vm, VmSpec
from blixard.reconcile.unused.expected import is_left_over
from blixard.services.base.context import CallContext
from blixard.services.base.node_context import NodeContext
from blixard.services.images.orphan_sweep import ImportTracker
from blixard.services.images.progress import TaskResult, run_with_progress
from blixard.services.importing.adopted_spec import spec_of_machine, spec_with_overrides
from blixard.services.importing.export import scratch_file
from blixard.services.importing.extra_disks import ExtraDisks, stage_extra_disks
from blixard.services.importing.live import import_live
from blixard.services.importing.register import VmRegistration, created_vm


async def list_foreign_domains(
    ctx: CallContext, request: r.ListForeignDomainsRequest
) -> r.ListForeignDomainsReply:
    """List this node's unmanaged domains, each with the reason if it cannot be adopted."""
    domains = await ctx.node_ctx.hypervisor().list_foreign(_orphan_predicate(ctx.node_ctx))
    return r.ListForeignDomainsReply(domains=domains)


def _orphan_predicate(node_ctx: NodeContext) -> OrphanPredicate:
    return partial(is_left_over, node_ctx.state_machine.state, node_ctx.node, node_ctx.files)


def adopt_vm(
    import_tracker: ImportTracker,
) -> Callable[[CallContext, r.AdoptVmRequest], AsyncIterator[r.AdoptProgress]]:
    """Return the AdoptVm handler.

    The last item of its stream warns about differences between the domain and the new VM.
    """

    async def handle(ctx: CallContext, request: r.AdoptVmRequest) -> AsyncIterator[r.AdoptProgress]:
        node_ctx = ctx.node_ctx
        if (stored_outcome := ctx.stored_outcome()) is not None:
            yield r.AdoptProgress(vm=created_vm(node_ctx, stored_outcome, request.spec.name))
            return
        if request.live:
            yield await import_live(ctx, request)
            return
        domain, machine = await node_ctx.hypervisor().describe_foreign(
            request.domain, _orphan_predicate(node_ctx)
        )
        domain_spec = spec_of_machine(ctx, machine, request.spec.name)
        spec, volumes = (
            spec_with_overrides(machine, domain_spec, request),
            [disk.volume for disk in domain_spec.disks],
        )
        registration = VmRegistration(ctx, spec, request.power, volumes=volumes, machine=machine)
        vm: Vm | None = None
        async with import_tracker.track_import(), stage_extra_disks(node_ctx) as extra_disks:
            extra_disks.boot_state = await _read_boot_state(node_ctx, domain, machine, spec)
            if request.dry_run:
                vm = registration.preview(extra_disks, machine.disks[0].size_bytes)
            else:
                registration.check(extra_disks, machine.disks[0].size_bytes)
                copy = partial(_copy_disks, node_ctx, domain.name, volumes, extra_disks)
                work = run_with_progress(copy, name=f"adopt {domain.name}", total_bytes=0)
                async with aclosing(work) as items:
                    async for item in items:
                        if isinstance(item, TaskResult):
                            outcome = await registration.commit(item.result, extra_disks)
                            vm = created_vm(node_ctx, outcome, spec.name)
                        else:
                            yield r.AdoptProgress(done_bytes=item[0], total_bytes=item[1])
        final_spec = vm.spec if vm and vm.node else spec
        differences = conversion.differences(machine, final_spec, extra_disks.boot_state)
        yield r.AdoptProgress(vm=vm, warnings=differences)

    return handle


async def _read_boot_state(
    node_ctx: NodeContext, domain: ForeignDomain, machine: Machine, spec: VmSpec
) -> BootState:
    variables = tpm = b""
    # Do not copy the UEFI variables if the new VM has Secure Boot but the domain does not. Such a
    # domain's variables contain no Secure Boot keys, so the new VM's firmware would accept any boot
    # loader.
    if machine.variables is not None and machine.secure_boot >= spec.secure_boot:
        variables = await in_thread(partial(nvram_tpm.read, Path(machine.variables.file)))
    if machine.tpm_state is not None:
        tpm = await node_ctx.hypervisor().read_tpm_state(domain.uuid)
    return BootState(variables=variables_in(variables), tpm=tpm_in(tpm))


async def _copy_disks(
    node_ctx: NodeContext,
    domain: str,
    volumes: Sequence[str],
    extra_disks: ExtraDisks,
    progress: ProgressListener,
) -> StoredImage:
    """Copy the first disk to the image store and the others to `extra_disks`. Return the image."""
    task = asyncio.current_task()
    assert task is not None

    async def on_progress(done: int, total: int) -> bool:
        progress(done, total)
        return not task.cancelling()

    async def copy_disk(disk: int, fd: int) -> ImageFormat:
        export = node_ctx.hypervisor().export_foreign
        format_ = await export(domain, fd, on_progress, _orphan_predicate(node_ctx), disk=disk)
        if format_ is None:
            raise BlixardError(Code.UNAVAILABLE, "this node is stopping", retry_after=1.0)
        return format_

    async with scratch_file(node_ctx) as file:
        root = file.fileno()
        declared = (await copy_disk(0, root)).value
        # Copy all disks back to back, before the slow import of the first disk into the image
        # store. Between two copies, someone could start the domain and change its disks, so these
        # gaps must be short.
        for disk_index, name in enumerate(volumes, 1):
            async with extra_disks.create_volume(name) as fd:
                await copy_disk(disk_index, fd)
        return await node_ctx.images.import_fd(root, declared_format=declared, progress=progress)
