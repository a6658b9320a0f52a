"""Creates a VM that runs while its disks are copied from a libvirt or Proxmox host."""

from __future__ import annotations

from functools import partial

from msgspec.structs import replace

from blixard.aiokit.blocking import in_thread
from blixard.foreign_vms import conversion, detect, interface_names
from blixard.foreign_vms.machine import Machine, description_error, limit_differences, sanitize
from blixard.images.blobs.errors import free_bytes, storage_errors
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code, invalid
from blixard.model.formats.boot_state import BootState, tpm_in, variables_in
from blixard.model.live_copy import LiveCopyKind, LiveCopyStatus
from blixard.model.pool import describe_pool
from blixard.model.syntax.sizes import format_bytes, format_mib
from blixard.model.vm import VmSpec
from blixard.model.volume import MIB
from blixard.reconcile.importing.live_source import copy_parameters
from blixard.reconcile.importing.ssh_source import SourceVm, SshSource
from blixard.services.base.context import CallContext
from blixard.services.base.node_context import NodeContext
from blixard.services.importing.adopted_spec import spec_of_machine, spec_with_overrides
from blixard.services.importing.register import VmRegistration, created_vm
from blixard.services.staging.live_copy import LiveCopyStart
from blixard.services.views import records as views


async def import_live(ctx: CallContext, request: r.AdoptVmRequest) -> r.AdoptProgress:
    """Record the VM of the prepared import `request.domain`.

    A dry run also works while the source VM is still running.
    """
    node_ctx = ctx.node_ctx
    source = SshSource(node_ctx.files.vms.parent, request.domain)
    source_vm = await _describe(source)
    machine = await in_thread(partial(_read_machine, source_vm))
    spec = spec_with_overrides(machine, spec_of_machine(ctx, machine, request.spec.name), request)
    spec = _with_root_size(spec, machine)
    volumes = [disk.volume for disk in spec.disks]
    registration = VmRegistration(ctx, spec, request.power, volumes=volumes, machine=machine)
    decide = registration.decide_without_image
    name = sanitize(f"VM {machine.name or request.domain} on {source_vm.host}")
    start = LiveCopyStart(
        ctx,
        LiveCopyStatus(kind=LiveCopyKind.IMPORT, source=name),
        parameters=copy_parameters(request.domain, source_vm, [d.label for d in machine.disks]),
    )
    planned = ctx.dry_run(start.command(node_ctx.state, decide(node_ctx.state)))
    record = planned.vm(spec.name)
    assert record is not None, "the dry run would have raised"
    warnings = await _check_space(node_ctx, record.location.pool, source_vm)
    boot_state = _boot_state(source_vm, machine, spec)
    if request.dry_run:
        vm = replace(views.vm(record, node_ctx.visible_part(planned)), uuid="")
    else:
        await _check_readable(source, source_vm)
        vm = created_vm(node_ctx, await start.commit(decide, boot_state=boot_state), spec.name)
    # The source's autostart needs no warning, because the lock turns it off.
    differences = conversion.differences(replace(machine, autostart=False), record.spec, boot_state)
    return r.AdoptProgress(
        vm=vm, warnings=(*warnings, *_snapshot_warnings(source_vm), *differences)
    )


def _snapshot_warnings(source_vm: SourceVm) -> tuple[str, ...]:
    return limit_differences(
        f"snapshot {sanitize(name)} is not imported, and a revert to it removes the source VM's "
        "lock, so that the guest can run twice: never revert to it, or remove it before the import "
        "with virsh snapshot-delete"
        for name in source_vm.snapshots
    )


async def _describe(source: SshSource) -> SourceVm:
    try:
        return await source.describe()
    except BlixardError as error:
        if error.code is not Code.UNAVAILABLE:
            raise
        # After UNAVAILABLE, a client would try another node, which has no key for the source.
        raise BlixardError(Code.FAILED_PRECONDITION, error.message) from error


async def _check_readable(source: SshSource, source_vm: SourceVm) -> None:
    """Open each disk, because a guest would wait for ever for a disk that cannot be read."""
    if not source_vm.lock_id:
        message = "the source VM is not locked: run the playbook blixard.core.live_import"
        raise BlixardError(Code.FAILED_PRECONDITION, message)
    try:
        for label in source_vm.disk_bytes:
            async with source.open_disk(source_vm.lock_id, label) as disk:
                await disk.read(0, min(disk.size_bytes, 4096))
    except BlixardError as error:
        raise BlixardError(Code.FAILED_PRECONDITION, error.message) from error


def _read_machine(source_vm: SourceVm) -> Machine:
    machine, sizes = detect.read(source_vm.description.encode()), source_vm.disk_bytes
    for disk in machine.disks:
        if not disk.label.isalnum() or sizes.get(disk.label, 0) <= 0:
            raise description_error(f"disk {disk.label} is missing or empty on the source host")
    disks = tuple(replace(disk, size_bytes=sizes[disk.label]) for disk in machine.disks)
    machine = interface_names.with_reported_names(machine, source_vm.interface_names)
    return replace(machine, disks=disks, autostart=source_vm.autostart)


def _with_root_size(spec: VmSpec, machine: Machine) -> VmSpec:
    size_mib = -(-machine.disks[0].size_bytes // MIB)
    if 0 < spec.disk_mib < size_mib:
        raise invalid("spec.disk_mib", f"must be at least the source's {format_mib(size_mib)}")
    return replace(spec, disk_mib=spec.disk_mib or size_mib)


def _boot_state(source_vm: SourceVm, machine: Machine, spec: VmSpec) -> BootState:
    variables = tpm = b""
    # The variables of a VM without Secure Boot have no keys, and would allow any boot loader.
    if machine.variables is not None and machine.secure_boot >= spec.secure_boot:
        variables = source_vm.state_files.get(machine.variables.label, b"")
    if machine.tpm_state is not None and spec.tpm:
        tpm = source_vm.state_files.get(machine.tpm_state.label, b"")
    return BootState(variables=variables_in(variables), tpm=tpm_in(tpm))


async def _check_space(node_ctx: NodeContext, pool: str, source_vm: SourceVm) -> tuple[str, ...]:
    """Refuse data that cannot fit. Return a warning if only the disks' full size does not fit."""
    directory = node_ctx.disk_paths.layout(pool).vms
    with storage_errors(directory, "measure the free space"):
        free = await in_thread(partial(free_bytes, directory))
    space = f"{node_ctx.node} has {format_bytes(free)} free in {describe_pool(pool)}"
    if source_vm.allocated_bytes > free:
        needed = format_bytes(source_vm.allocated_bytes)
        message = f"the disks need {needed}, and {space}: choose another node or pool"
        raise BlixardError(Code.RESOURCE_EXHAUSTED, message)
    total = sum(source_vm.disk_bytes.values())
    return (f"the disks can need up to {format_bytes(total)}, and {space}",) if total > free else ()
