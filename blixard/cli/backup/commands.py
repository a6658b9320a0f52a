"""``blixard vm backup``: manages VM backups. For the cluster's state, see ``blixard cluster``."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import aclosing, contextmanager, suppress
from typing import Annotated, Any

import typer

from blixard.cli.backup.jobs import show_jobs
from blixard.cli.backup.options import BackupId, Detach, Name, Node, OptionalName, Store
from blixard.cli.backup.stores import freed_line
from blixard.cli.base.completion import pool_names, vm_names
from blixard.cli.base.failures import CommandError
from blixard.cli.base.hints import hint_for
from blixard.cli.base.options import TenantFilter, command
from blixard.cli.base.parallel import raise_if_any_failed
from blixard.cli.base.precheck import missing_names
from blixard.cli.base.progress import spinner, transfer_bar
from blixard.cli.base.session import Session
from blixard.cli.base.tables import tenant_table
from blixard.cli.base.values import mapping
from blixard.cli.base.wait import Start, Timeout, Wait, wait_for_vm
from blixard.cli.views.backup_operations import format_drill, started_line
from blixard.cli.views.records import format_time, vm_details, vm_line
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.operation import Operation
from blixard.model.syntax.sizes import format_bytes
from blixard.model.vm import Power, Vm, WaitCondition
from blixard.model.vm_backup import ALL_LABELS, VmBackup

_TENANT_HELP = "Owning tenant. Default: as in the backup. Another tenant's backup needs its ID."


@command("vm backup create")
async def create(
    session: Session,
    names: Annotated[
        list[str] | None,
        typer.Argument(metavar="[NAME]...", help="Names of the VMs.", autocompletion=vm_names),
    ] = None,
    label: Annotated[
        list[str] | None,
        typer.Option(
            "--label", metavar="KEY=VALUE", help="Back up the VMs that have this label. Repeatable."
        ),
    ] = None,
    all_: Annotated[bool, typer.Option("--all", help="Back up all VMs.")] = False,
    store: Store = "",
    full: Annotated[
        bool,
        typer.Option(
            "--full",
            help="Take a full backup instead of an incremental one: read all blocks, and verify "
            "the stored data that is reused.",
        ),
    ] = False,
    detach: Detach = False,
) -> None:
    """Back up VMs, whether running or stopped.

    VMs are backed up one at a time, except with --detach. A VM that fails or does not exist does
    not prevent the other backups. A backup is incremental if possible, and every backup can be
    restored on its own.

    The result shows how much was read from the VM's disks, excluding the base image, and how much
    the store grew. A first backup can write more than it reads, because the store also receives the
    base image.

    Examples:
        blixard vm backup create web1
        blixard vm backup create --label role=db --store nas --full
    """
    if [bool(names), bool(label), all_].count(True) != 1:
        raise typer.BadParameter(
            "give exactly one of: VM names, --label or --all", param_hint="NAME"
        )
    if names:
        chosen = list(dict.fromkeys(names))
    else:
        vms = await session.client.list_vms(labels=mapping(label, "--label"))
        chosen = [vm.spec.name for vm in vms if not vm.drill]
    # Fail if no VM matches, so that a mistyped label in a scheduled job is noticed.
    if label and not chosen:
        raise BlixardError(Code.NOT_FOUND, f"no VM has the label {', '.join(label)}", field="label")
    results, failed = list[VmBackup | Operation](), {}
    for name in chosen:
        session.vm = name
        try:
            results.append(await _back_up(session, r.BackupVmRequest(name, store, full, detach)))
        except BlixardError as error:
            if len(chosen) == 1 and names:
                raise
            failed[name] = CommandError(error, await hint_for(session, error))
    session.show_result(results)
    raise_if_any_failed(failed, chosen)


async def _back_up(session: Session, request: r.BackupVmRequest) -> VmBackup | Operation:
    if request.detach:
        operation = await session.client.start_backup_operation(request)
        session.print_status(started_line(operation))
        return operation
    with transfer_bar(request.name, quiet=session.settings.quiet) as report:
        backup = await session.client.backup_vm(
            request.name, store=request.store, full=request.full, progress=report
        )
    session.print_status(_format_backup_result(backup))
    return backup


@command("vm backup list", watchable=True, polled=True)
async def list_(
    session: Session,
    name: OptionalName = "",
    store: Store = "",
    node: Node = "",
    tenant: TenantFilter = "",
    running: Annotated[
        bool,
        typer.Option("--running", help="List the backups and restores that are in progress."),
    ] = False,
) -> None:
    """List backups, oldest first.

    Examples:
        blixard vm backup list web1
        blixard vm backup list --running --watch
    """
    if running:
        await show_jobs(session, name, store=store, node=node, tenant=tenant)
        return
    backups = await session.client.vm_backups(name, store=store, node=node, tenant=tenant)
    cluster_id, vms = "", list[Vm]()
    if backups and session.is_text_output and not session.settings.quiet:
        with suppress(BlixardError):  # the VM may be gone, and a policy may deny either call
            cluster_id = (await session.client.status()).cluster_id
            vms += [await session.client.vm(name)] if name else await session.client.list_vms()
    session.show_list(
        backups, [backup.id for backup in backups], lambda: backup_table(backups, vms, cluster_id)
    )


@command("vm backup verify")
async def verify(
    session: Session,
    name: OptionalName = "",
    backups: Annotated[
        list[str] | None,
        typer.Argument(metavar="[ID]...", help="IDs of the backups. Default: all backups."),
    ] = None,
    store: Store = "",
    node: Node = "",
) -> None:
    """Read backups completely and check their integrity.

    The exit code is 1 if any backup is damaged.

    Examples:
        blixard vm backup verify web1
    """
    verdicts = []
    items = session.client.verify_vm_backups(name, backups or (), store=store, node=node)
    with transfer_bar("verifying", quiet=session.settings.quiet) as report:
        async with aclosing(items):
            async for item in items:
                report(item.done_bytes, 0)
                if item.backup is not None:
                    verdicts.append((item.backup, item.problem))
    if not verdicts:
        session.print_status("there are no backups")
    session.show_result(
        [{"backup": backup, "problem": problem} for backup, problem in verdicts],
        *(
            f"backup {backup.id} of {backup.name} is intact"
            for backup, problem in verdicts
            if not problem
        ),
    )
    if damaged := [
        f"{backup.id} of {backup.name}: {problem}" for backup, problem in verdicts if problem
    ]:
        error = BlixardError(Code.FAILED_PRECONDITION, f"damaged backups: {'; '.join(damaged)}")
        raise CommandError(
            error,
            "take a new backup: it rewrites the damaged chunks that the VM still has. "
            "If the VM is lost and a bucket has an off-site copy, restore with --store BUCKET",
        )


@command("vm backup delete", prompt="Permanently delete backup {backups} of {name}")
async def delete(
    session: Session,
    name: Name,
    backups: Annotated[
        list[str], typer.Argument(metavar="ID...", help="IDs from 'blixard vm backup list'.")
    ],
    store: Store = "",
    node: Node = "",
    data_lost: Annotated[
        bool,
        typer.Option(
            "--data-lost",
            help="Delete even the best reachable copy of a VM. The disks in it are lost.",
        ),
    ] = False,
    release: Annotated[
        bool,
        typer.Option(
            "--release",
            help="If object lock protects a backup, stop extending the lock. The off-site copy "
            "deletes the backup after the lock ends.",
        ),
    ] = False,
) -> None:
    """Delete backups and free their space.

    All other backups stay complete, including later incremental backups.

    Examples:
        blixard vm backup delete web1 20270131-020000-5f3a9c01
    """

    async def known_ids() -> list[str]:
        listed = await session.client.vm_backups(name, store=store, node=node)
        return [backup.id for backup in listed]

    _reject_missing(name, await missing_names(backups, known_ids))
    with spinner("freeing space", quiet=session.settings.quiet):
        reply = await session.client.delete_vm_backups(
            backups, name=name, store=store, node=node, data_lost=data_lost, release=release
        )
    session.show_result(
        reply,
        *(f"backup {backup_id} is deleted" for backup_id in reply.deleted),
        *(f"backup {backup_id} is released" for backup_id in reply.released),
        freed_line(reply),
    )
    found = reply.deleted + reply.released
    _reject_missing(name, [backup_id for backup_id in backups if backup_id not in found])


def _reject_missing(name: str, missing: list[str]) -> None:
    if missing:
        error = BlixardError(Code.NOT_FOUND, f"there is no backup {', '.join(missing)} of {name}")
        raise CommandError(error, f"blixard vm backup list {name}")


_NOT_IN_REQUEST = {
    "network",
    "label",
    "drop_label",
    "no_labels",
    "start",
    "wait",
    "wait_timeout",
    "detach",
}
"""The arguments of `restore` that the client's `restore_vm` does not take under the same name."""


async def _resolve_backup(session: Session, arguments: dict[str, Any]) -> None:
    """Select the backup with a dry run, before the user is asked for confirmation.

    The restore then uses exactly the backup that the user has confirmed.
    """
    arguments["new_name"] = arguments["new_name"] or arguments["name"]
    options = {key: value for key, value in arguments.items() if key not in _NOT_IN_REQUEST}
    arguments["disks"] = "the root disk" if arguments["keep_volumes"] else "all disks"
    is_final = arguments["discard_disks"]
    arguments["losses"] = ", and permanently delete the replaced data" if is_final else ""
    if arguments["backup"]:
        return
    options |= _label_options(
        arguments["label"], arguments["drop_label"], no_labels=arguments["no_labels"]
    )
    options |= {"networks": arguments["network"] or (), "dry_run": True}
    _, arguments["backup"] = await _restore_vm(session, **options)


@command(
    "vm backup restore",
    prompt="Replace {disks} of VM {new_name} with backup {backup} of {name}{losses}",
    prompt_if="replace",
    validate=lambda given: mapping(given["label"], "--label"),
    resolve_arguments=_resolve_backup,
    option_groups={
        "Target options": "--name --keep-identity --new-identity --node --tenant --start",
        "Replacement options": "--replace --discard-disks --host-is-off --from --yes",
        "Configuration options": "--network --label --labels --drop-label --no-labels "
        "--labels-from-backup --without-user-data",
    },
)
async def restore(
    session: Session,
    name: Name,
    backup: BackupId = "",
    new_name: Annotated[
        str,
        typer.Option(
            "--name", metavar="NAME", help="Name of the restored VM. Default: the original name."
        ),
    ] = "",
    replace: Annotated[
        bool,
        typer.Option(
            "--replace",
            help="Restore over the existing VM, which must be stopped. Its current disks are "
            "deleted after seven days. The VM keeps its labels, replicas and other policy.",
        ),
    ] = False,
    host_is_off: Annotated[
        bool,
        typer.Option(
            "--host-is-off",
            help="With --replace: confirm that the VM's host is powered off, and restore on "
            "another node. If the host is still running, the VM will run twice (split brain).",
        ),
    ] = False,
    from_node: Annotated[
        str,
        typer.Option(
            "--from",
            metavar="NODE",
            help="The failed node. The restore is refused if the VM is on another node.",
        ),
    ] = "",
    keep_identity: Annotated[
        bool,
        typer.Option(
            "--keep-identity",
            help="Keep the original UUID, cloud-init instance, and MAC and IP addresses. Default "
            "for a deleted VM of this cluster under its own name.",
        ),
    ] = False,
    new_identity: Annotated[
        bool,
        typer.Option(
            "--new-identity",
            help="Create a copy with its own UUID and addresses. Default under a new name.",
        ),
    ] = False,
    keep_volumes: Annotated[
        bool,
        typer.Option("--keep-volumes", help="With --replace: leave the VM's volumes as they are."),
    ] = False,
    discard_disks: Annotated[
        bool,
        typer.Option(
            "--discard-disks",
            help="With --replace: delete the replaced disks permanently. Default: keep them for "
            "seven days as an old disk.",
        ),
    ] = False,
    without_user_data: Annotated[
        bool,
        typer.Option(
            "--without-user-data",
            help="Omit the user-data. Use this if another cluster encrypted it and you lack the "
            "key.",
        ),
    ] = False,
    network: Annotated[
        list[str] | None,
        typer.Option(
            "--network",
            metavar="NETWORK",
            help="Network for the VM's interfaces. Repeat it to give one network per interface. "
            "Default: as in the backup.",
        ),
    ] = None,
    label: Annotated[
        list[str] | None,
        typer.Option(
            "--label", metavar="KEY=VALUE", help="Set a label on the restored VM. Repeatable."
        ),
    ] = None,
    drop_label: Annotated[
        list[str] | None,
        typer.Option("--drop-label", metavar="KEY", help="Omit this label. Repeatable."),
    ] = None,
    no_labels: Annotated[bool, typer.Option("--no-labels", help="Omit all labels.")] = False,
    labels_from_backup: Annotated[
        bool,
        typer.Option(
            "--labels-from-backup",
            help="Use the backup's labels. Default: a copy has none, and a replaced VM keeps its "
            "own.",
        ),
    ] = False,
    store: Store = "",
    node: Annotated[
        str,
        typer.Option(
            "--node",
            metavar="NODE",
            help="Node that reads the store and gets the VM. Default: the node of a replaced VM, "
            "or else chosen as for a new VM.",
        ),
    ] = "",
    pool: Annotated[
        str,
        typer.Option(
            "--pool",
            metavar="POOL",
            help="Storage pool for all disks. Default: as in the replaced VM, or in the backup.",
            autocompletion=pool_names,
        ),
    ] = "",
    tenant: Annotated[str, typer.Option(metavar="TENANT", help=_TENANT_HELP)] = "",
    dry_run: Annotated[
        bool, typer.Option("--dry-run", help="Show the resulting VM. Change nothing.")
    ] = False,
    start: Start = False,
    live: Annotated[
        bool,
        typer.Option("--live", help="Start the VM at once, and copy its disks in the background."),
    ] = False,
    detach: Detach = False,
    wait: Wait = True,
    wait_timeout: Timeout = None,
) -> None:
    """Restore a VM from a backup.

    A deleted VM returns as itself, and its volumes that still exist keep their current data. A VM
    with a new name is a copy. Without --node, the VM is placed like a new VM. It stays stopped
    unless you pass --start or --live. To start a VM from its replica after a host failure, use
    'blixard vm recover' instead: a replica is usually newer, and needs no copying.

    Examples:
        blixard vm backup restore web1 --name web1-yesterday
        blixard vm backup restore web1 20270131-020000-5f3a9c01 --replace --start
        blixard vm backup restore web1 --replace --live
    """
    start = start or live
    options: dict[str, Any] = {
        "backup": backup,
        "store": store,
        "node": node,
        "new_name": new_name,
        "replace": replace,
        "host_is_off": host_is_off,
        "from_node": from_node,
        "keep_identity": keep_identity,
        "new_identity": new_identity,
        "labels_from_backup": labels_from_backup,
        "keep_volumes": keep_volumes,
        "discard_disks": discard_disks,
        "live": live,
        "pool": pool,
        "without_user_data": without_user_data,
        "networks": tuple(network or ()),
        "power": Power.RUNNING if start else Power.STOPPED,
        "tenant": tenant,
        "dry_run": dry_run,
        **_label_options(label, drop_label, no_labels=no_labels),
    }
    if detach and not dry_run:
        with _restore_hints(new_name or name):
            await _start_detached(session, r.RestoreVmRequest(name, **options))
        return
    vm, backup_id = await _restore_vm(session, name, **options)
    session.vm = vm.spec.name
    if dry_run:
        heading = f"{session.vm} would be restored from backup {backup_id}"
        session.show(vm, lambda: f"{heading}:\n{vm_details(vm, exists=False)}")
        return
    goal = WaitCondition.RUNNING if start else WaitCondition.DEFINED
    vm = await wait_for_vm(session, vm, goal, wait, wait_timeout)
    note = f"{session.vm} is restored from backup {backup_id}"
    if vm.status.live_copy:
        note = (
            f"{session.vm} is being restored from backup {backup_id}: 'blixard vm wait "
            f"{session.vm} --for copied' waits for the end"
        )
    session.show_result(vm, note, vm_line(vm))


def _label_options(
    label: list[str] | None, drop_label: list[str] | None, *, no_labels: bool
) -> dict[str, Any]:
    dropped = [ALL_LABELS] if no_labels else drop_label or []
    return {"new_labels": mapping(label, "--label"), "drop_labels": tuple(dropped)}


async def _restore_vm(session: Session, name: str, **options: Any) -> tuple[Vm, str]:
    """Call RestoreVm, and return the VM and the ID of the backup that was used."""
    backup_ids, reasons = list[str](), list[str]()
    with (
        _restore_hints(options["new_name"] or name),
        transfer_bar(name, quiet=session.settings.quiet) as report,
    ):
        vm = await session.client.restore_vm(
            name,
            progress=report,
            on_backup=backup_ids.append,
            on_selection=reasons.append,
            **options,
        )
    for reason in reasons:
        session.print_status(reason)
    return vm, backup_ids[-1]


@contextmanager
def _restore_hints(name: str) -> Iterator[None]:
    """Add a hint to the error of a restore under `name`."""
    try:
        yield
    except BlixardError as error:
        if hint := _restore_hint(error, name):
            raise CommandError(error, hint) from error
        raise


async def _start_detached(
    session: Session, request: r.RestoreVmRequest | r.RestoreVmDiskRequest
) -> None:
    operation = await session.client.start_backup_operation(request)
    session.show_result(operation, started_line(operation))


@command("vm backup restore-disk")
async def restore_disk(
    session: Session,
    name: Name,
    volume: Annotated[str, typer.Option("--to", metavar="VOLUME", help="Name of the new volume.")],
    backup: BackupId = "",
    disk: Annotated[
        str,
        typer.Option(
            "--disk",
            metavar="VOLUME",
            help="Volume in the backup to restore. Default: the root disk.",
        ),
    ] = "",
    store: Store = "",
    node: Node = "",
    pool: Annotated[
        str,
        typer.Option(
            "--pool",
            metavar="POOL",
            help="Storage pool of the new volume. Default: the node's data directory.",
            autocompletion=pool_names,
        ),
    ] = "",
    tenant: Annotated[str, typer.Option(metavar="TENANT", help=_TENANT_HELP)] = "",
    dry_run: Annotated[
        bool, typer.Option("--dry-run", help="Check the request. Create nothing.")
    ] = False,
    detach: Detach = False,
) -> None:
    """Restore one disk of a backup into a new volume.

    The VM need not exist. If --to names a lost volume, the restored volume takes its place. For
    single files, see 'blixard vm backup restore-file'.

    Examples:
        blixard vm backup restore-disk web1 --disk data --to rescue
    """
    if detach and not dry_run:
        request = r.RestoreVmDiskRequest(name, backup, store, node, disk, volume, tenant, pool=pool)
        await _start_detached(session, request)
        return
    with transfer_bar(name, quiet=session.settings.quiet) as report:
        last = await session.client.restore_vm_disk(
            name,
            volume,
            disk=disk,
            pool=pool,
            backup=backup,
            store=store,
            node=node,
            tenant=tenant,
            dry_run=dry_run,
            progress=report,
        )
    assert last.volume is not None
    source = f"volume {disk}" if disk else "the root disk"
    session.show_result(
        last.volume,
        f"volume {volume} {'would be' if dry_run else 'is'} restored on {last.volume.node} from "
        f"{source} in backup {last.backup}",
    )


@command("vm backup restore-firmware")
async def restore_firmware(
    session: Session,
    name: Name,
    backup: BackupId = "",
    store: Store = "",
    dry_run: Annotated[
        bool, typer.Option("--dry-run", help="Check the request. Change nothing.")
    ] = False,
) -> None:
    """Restore a lost TPM state or lost UEFI variables.

    Only the lost files are replaced. The VM keeps its disks and snapshots, and stays stopped.

    Examples:
        blixard vm backup restore-firmware web1
    """
    result = await session.client.restore_vm_firmware(
        name, backup=backup, store=store, dry_run=dry_run
    )
    subject = f"the firmware state of VM {name}"
    if not result.backup:
        message = (
            f"{subject} is not recorded as lost: a loss is found only while the VM is stopped. To "
            "replace an intact or blank state, see docs/operations/recovery.md"
        )
        raise BlixardError(Code.FAILED_PRECONDITION, message)
    verb = "would be" if dry_run else "is"
    session.show_result(result, f"{subject} {verb} restored from backup {result.backup}")


def _restore_hint(error: BlixardError, name: str) -> str:
    if error.code is Code.ALREADY_EXISTS and error.field == "new_name":
        return "--name NAME makes a new VM; --replace overwrites the existing VM"
    if error.reason == Reason.VM_NOT_STOPPED:
        return f"blixard vm stop {name}"
    if error.field == "keep_identity" and "new_identity" in error.message:
        return "add --keep-identity for the same machine, or --new-identity for a copy"
    if error.field == "without_user_data":
        return "add --without-user-data; see docs/guides/restore.md"
    if error.field.endswith(".network"):
        return "choose another network with --network; see blixard network list"
    if error.field == "on_node" or error.field.startswith("spec.placement"):
        return "choose another node with --node"
    if error.code is Code.NOT_FOUND and error.field in {"name", "backup"}:
        return "blixard vm backup list"
    return ""


def _format_backup_result(backup: VmBackup) -> str:
    read = f"{format_bytes(backup.read_bytes)} {'of changes ' if backup.incremental else ''}read"
    written = f"{format_bytes(backup.written_bytes)} written"
    if backup.written_bytes > backup.read_bytes:
        written += " (including metadata, and the image if the store lacked it)"
    return f"backup {backup.id} of {backup.name} is in store {backup.store}: {read}, {written}"


def backup_table(backups: Sequence[VmBackup], vms: Sequence[Vm] = (), cluster_id: str = "") -> str:
    """Format backups as a table.

    The table shows UUIDs if several VMs have had the same name, and clusters if the backups come
    from several clusters.
    """
    identities = {(backup.name, backup.uuid) for backup in backups}
    identities |= {(vm.spec.name, vm.uuid) for vm in vms}
    reused = len(identities) > len({name for name, _ in identities})
    shared = len({cluster_id, *(backup.cluster_id for backup in backups)} - {""}) > 1
    drilled = any(backup.drill for backup in backups)
    judged = any(backup.verdict for backup in backups)
    rows = [
        (
            backup.id,
            backup.name,
            format_time(backup.created_at_ms),
            format_bytes(backup.size_bytes),
            format_bytes(backup.written_bytes),
            "yes" if backup.quiesced else "no",
            backup.schedule,
            backup.damage or "",
            *[format_drill(backup.drill) if backup.drill else ""] * drilled,
            *[backup.uuid] * reused,
            *["this" if backup.cluster_id == cluster_id else backup.cluster_id] * shared,
            *[(backup.verdict or "").replace("_", " ")] * judged,
        )
        for backup in backups
    ]
    headers = ("ID", "VM", "TAKEN", "DISKS", "WRITTEN", "QUIESCED", "SCHEDULE", "DAMAGE")
    optional = (
        *["DRILL"] * drilled,
        *["UUID"] * reused,
        *["CLUSTER"] * shared,
        *["VERDICT"] * judged,
    )
    return tenant_table((*headers, *optional), rows, (backup.tenant for backup in backups))
