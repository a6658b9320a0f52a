"""``blixard vm backup``: manages VM backups. For the cluster's state, see ``blixard cluster``."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import aclosing, suppress
from typing import Annotated, Any

import typer
from typer.core import TyperGroup

from blixard.cli.base.completion import vm_names
from blixard.cli.base.failures import Failed
from blixard.cli.base.hints import hint_for
from blixard.cli.base.options import OfTenant, command
from blixard.cli.base.parallel import raise_for
from blixard.cli.base.progress import transferring, waiting
from blixard.cli.base.session import Session
from blixard.cli.base.tables import owned, table
from blixard.cli.base.values import mapping
from blixard.cli.base.wait import Patience, Wait, settled
from blixard.cli.views.records import moment, vm_details, vm_line
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.sizes import format_bytes
from blixard.model.vm import Power, Vm, WaitCondition
from blixard.model.vm_backup import ALL_LABELS, VmBackup, VmBackupStore


class _CreatingGroup(TyperGroup):
    """A command group that runs `create` if the first argument is not a command."""

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        if args and args[0] not in {*self.commands, *ctx.help_option_names}:
            args = ["create", *args]
        return super().parse_args(ctx, args)


app = typer.Typer(
    cls=_CreatingGroup,
    help="Back VMs up, and restore them. 'blixard vm backup web1' is short for 'create web1'.",
)

Store = Annotated[
    str,
    typer.Option(
        "--store", metavar="STORE", help="A name of backup.stores. Default: the only one."
    ),
]
Node = Annotated[
    str,
    typer.Option(
        "--node",
        metavar="NODE",
        help="The node that opens the store. Default: the VM's, or else the one that is asked.",
    ),
]
AskedNode = Annotated[
    str, typer.Option("--node", metavar="NODE", help="Default: the one that is asked.")
]
Name = Annotated[
    str,
    typer.Argument(
        metavar="NAME", help="Name of the VM, which may be gone.", autocompletion=vm_names
    ),
]
AnyName = Annotated[
    str, typer.Argument(metavar="[NAME]", help="Only this VM's.", autocompletion=vm_names)
]


def add_to(parent: typer.Typer) -> None:
    """Add ``backup`` to the commands of ``blixard vm``."""
    parent.add_typer(app, name="backup")


@command(app, "create")
async def create(
    session: Session,
    names: Annotated[
        list[str] | None,
        typer.Argument(metavar="[NAME]...", help="Names of VMs.", autocompletion=vm_names),
    ] = None,
    label: Annotated[
        list[str] | None,
        typer.Option("--label", metavar="KEY=VALUE", help="The VMs with this label; repeatable."),
    ] = None,
    all_: Annotated[bool, typer.Option("--all", help="All VMs.")] = False,
    store: Store = "",
    full: Annotated[
        bool,
        typer.Option("--full", help="Read all of the disks, and verify the data that is reused."),
    ] = False,
) -> None:
    """Back VMs up, one after the other, whether they run or not.

    Example: blixard vm backup create web1
    """
    if [bool(names), bool(label), all_].count(True) != 1:
        raise typer.BadParameter("give names, --label or --all", param_hint="NAME")
    if names:
        chosen = list(dict.fromkeys(names))
    else:
        vms = await session.client.list_vms(labels=mapping(label, "--label"))
        chosen = [vm.spec.name for vm in vms]
    if label and not chosen:  # in a scheduled job, a mistyped label would go unnoticed
        raise BlixardError(Code.NOT_FOUND, f"no VM has the label {', '.join(label)}", field="label")
    taken, failed = [], {}
    for name in chosen:
        session.vm = name
        try:
            with transferring(name, quiet=session.settings.quiet) as report:
                backup = await session.client.backup_vm(
                    name, store=store, full=full, progress=report
                )
        except BlixardError as error:
            if len(chosen) == 1 and names:
                raise
            failed[name] = Failed(error, await hint_for(session, error))
        else:
            taken.append(backup)
            session.say(_taken(backup))
    session.result(taken)
    raise_for(failed, chosen)


@command(app, "list")
async def list_(
    session: Session, name: AnyName = "", store: Store = "", node: Node = "", tenant: OfTenant = ""
) -> None:
    """List backups, oldest first.

    Example: blixard vm backup list web1
    """
    found = await session.client.vm_backups(name, store=store, node=node, tenant=tenant)
    cluster_id, vms = "", list[Vm]()
    if found and session.plain and not session.settings.quiet:
        with suppress(BlixardError):  # the VM may be gone, and a policy may deny either call
            cluster_id = (await session.client.status()).cluster_id
            vms += [await session.client.vm(name)] if name else await session.client.list_vms()
    session.show_list(
        found, [backup.id for backup in found], lambda: _table(found, vms, cluster_id)
    )


@command(app, "verify")
async def verify(
    session: Session,
    name: AnyName = "",
    backups: Annotated[
        list[str] | None, typer.Argument(metavar="[ID]...", help="Only these backups.")
    ] = None,
    store: Store = "",
    node: Node = "",
) -> None:
    """Read backups to the last piece, and fail unless all are whole.

    Example: blixard vm backup verify web1
    """
    verdicts = []
    items = session.client.verify_vm_backups(name, backups or (), store=store, node=node)
    with transferring("verifying", quiet=session.settings.quiet) as report:
        async with aclosing(items):
            async for item in items:
                report(item.done_bytes, 0)
                if item.backup is not None:
                    verdicts.append((item.backup, item.problem))
    if not verdicts:
        session.say("there are no backups")
    session.result(
        [{"backup": backup, "problem": problem} for backup, problem in verdicts],
        *(
            f"backup {backup.id} of {backup.name} is whole"
            for backup, problem in verdicts
            if not problem
        ),
    )
    if damaged := [
        f"{backup.id} of {backup.name}: {problem}" for backup, problem in verdicts if problem
    ]:
        error = BlixardError(Code.FAILED_PRECONDITION, f"not whole: {'; '.join(damaged)}")
        raise Failed(error, "take a new backup, which writes the pieces anew that the VM still has")


@command(app, "delete", asks="Delete the backups {backups} of {name} for good")
async def delete(
    session: Session,
    name: Name,
    backups: Annotated[list[str], typer.Argument(metavar="ID...", help="As the list has them.")],
    store: Store = "",
    node: Node = "",
) -> None:
    """Delete backups, and free the room that no other needs. All others stay whole.

    Example: blixard vm backup delete web1 20270131-020000-5f3a9c01
    """
    with waiting("freeing room", quiet=session.settings.quiet):
        reply = await session.client.delete_vm_backups(backups, name=name, store=store, node=node)
    session.result(
        reply, *(f"backup {backup_id} is deleted" for backup_id in reply.deleted), _freed(reply)
    )
    if missing := [backup_id for backup_id in backups if backup_id not in reply.deleted]:
        error = BlixardError(Code.NOT_FOUND, f"there is no backup {', '.join(missing)} of {name}")
        raise Failed(error, f"blixard vm backup list {name}")


@command(app, "prune")
async def prune(session: Session, store: Store = "", node: AskedNode = "") -> None:
    """Free the room that no backup needs, such as what one that failed has left.

    Example: blixard vm backup prune
    """
    with waiting("freeing room", quiet=session.settings.quiet):
        reply = await session.client.delete_vm_backups(store=store, node=node)
    session.result(reply, _freed(reply))


_NOT_IN_REQUEST = {"network", "label", "drop_label", "no_labels", "start", "wait", "patience"}
"""The arguments of `restore` that the client's `restore_vm` does not take under the same name."""


async def _resolve_backup(session: Session, arguments: dict[str, Any]) -> None:
    """Have a dry run select the backup, so that the restore uses the backup that was confirmed."""
    arguments["new_name"] = arguments["new_name"] or arguments["name"]
    if arguments["backup"]:
        return
    options = {key: value for key, value in arguments.items() if key not in _NOT_IN_REQUEST}
    options |= _label_options(
        arguments["label"], arguments["drop_label"], no_labels=arguments["no_labels"]
    )
    options |= {"networks": arguments["network"] or (), "dry_run": True}
    _, arguments["backup"] = await _restored(session, **options)


@command(
    app,
    "restore",
    asks="Replace the disks of VM {new_name} with those of backup {backup} of {name} for good",
    asks_with="replace",
    resolves=_resolve_backup,
)
async def restore(
    session: Session,
    name: Name,
    backup: Annotated[str, typer.Argument(metavar="[ID]", help="Default: its newest backup.")] = "",
    new_name: Annotated[
        str, typer.Option("--name", metavar="NAME", help="Name of the VM. Default: as before.")
    ] = "",
    replace: Annotated[
        bool, typer.Option("--replace", help="In the place of the VM of that name, which is off.")
    ] = False,
    host_is_off: Annotated[
        bool,
        typer.Option(
            "--host-is-off",
            help="With --replace: restore on another node. If the VM's host is on, it runs twice.",
        ),
    ] = False,
    from_node: Annotated[
        str, typer.Option("--from", metavar="NODE", help="The node whose host is off.")
    ] = "",
    keep_identity: Annotated[
        bool,
        typer.Option(
            "--keep-identity", help="With the old UUID, cloud-init instance, MACs and addresses."
        ),
    ] = False,
    without_user_data: Annotated[
        bool, typer.Option("--without-user-data", help="Leave out what another cluster has sealed.")
    ] = False,
    network: Annotated[
        list[str] | None,
        typer.Option(
            "--network",
            metavar="NETWORK",
            help="The network of its cards; repeated, that of each in turn. Default: as before.",
        ),
    ] = None,
    label: Annotated[
        list[str] | None,
        typer.Option("--label", metavar="KEY=VALUE", help="Set a label on the VM; repeatable."),
    ] = None,
    drop_label: Annotated[
        list[str] | None,
        typer.Option("--drop-label", metavar="KEY", help="Omit a label of the backup; repeatable."),
    ] = None,
    no_labels: Annotated[
        bool, typer.Option("--no-labels", help="Omit all labels of the backup.")
    ] = False,
    store: Store = "",
    node: Node = "",
    tenant: Annotated[
        str, typer.Option(metavar="TENANT", help="Whose it is to be. Default: as before.")
    ] = "",
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Only show what it would be.")] = False,
    start: Annotated[bool, typer.Option("--start/--no-start", help="Start the VM.")] = False,
    wait: Wait = True,
    patience: Patience = None,
) -> None:
    """Make a VM from a backup, on the node that opens the store.

    Example: blixard vm backup restore web1 --name web1-yesterday
    """
    vm, used = await _restored(
        session,
        name,
        backup=backup,
        store=store,
        node=node,
        new_name=new_name,
        replace=replace,
        host_is_off=host_is_off,
        from_node=from_node,
        keep_identity=keep_identity,
        without_user_data=without_user_data,
        networks=network or (),
        power=Power.RUNNING if start else Power.STOPPED,
        tenant=tenant,
        dry_run=dry_run,
        **_label_options(label, drop_label, no_labels=no_labels),
    )
    session.vm = vm.spec.name
    if dry_run:
        heading = f"{session.vm} would be restored from backup {used}"
        session.show(vm, lambda: f"{heading}:\n{vm_details(vm, made=False)}")
        return
    goal = WaitCondition.RUNNING if start else WaitCondition.DEFINED
    vm = await settled(session, vm, goal, wait, patience)
    session.result(vm, f"{session.vm} is restored from backup {used}", vm_line(vm))


def _label_options(
    label: list[str] | None, drop_label: list[str] | None, *, no_labels: bool
) -> dict[str, Any]:
    dropped = [ALL_LABELS] if no_labels else drop_label or []
    return {"new_labels": mapping(label, "--label"), "drop_labels": dropped}


async def _restored(session: Session, name: str, **options: Any) -> tuple[Vm, str]:
    """Call RestoreVm, and return the VM and the ID of the backup that was used."""
    used: list[str] = []
    try:
        with transferring(name, quiet=session.settings.quiet) as report:
            vm = await session.client.restore_vm(
                name, progress=report, on_backup=used.append, **options
            )
    except BlixardError as error:
        if hint := _restore_hint(error, options["new_name"] or name):
            raise Failed(error, hint) from error
        raise
    return vm, used[-1]


@command(app, "restore-disk")
async def restore_disk(
    session: Session,
    name: Name,
    volume: Annotated[str, typer.Option("--to", metavar="VOLUME", help="Name of the new volume.")],
    backup: Annotated[str, typer.Argument(metavar="[ID]", help="Default: its newest backup.")] = "",
    disk: Annotated[
        str,
        typer.Option(
            "--disk", metavar="VOLUME", help="A volume in the backup. Default: root disk."
        ),
    ] = "",
    store: Store = "",
    node: Node = "",
    tenant: Annotated[
        str, typer.Option(metavar="TENANT", help="Tenant of the volume. Default: the backup's.")
    ] = "",
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Check, and create nothing.")] = False,
) -> None:
    """Restore one disk of a backup into a new volume.

    The VM is not changed. Attach the volume to a VM to get single files back.

    Example: blixard vm backup restore-disk web1 --disk data --to rescue
    """
    with transferring(name, quiet=session.settings.quiet) as report:
        last = await session.client.restore_vm_disk(
            name,
            volume,
            disk=disk,
            backup=backup,
            store=store,
            node=node,
            tenant=tenant,
            dry_run=dry_run,
            progress=report,
        )
    assert last.volume is not None
    source = f"volume {disk}" if disk else "the root disk"
    session.result(
        last.volume,
        f"volume {volume} {'would be' if dry_run else 'is'} restored on {last.volume.node} from "
        f"{source} in backup {last.backup}",
    )


@command(app, "stores")
async def stores(session: Session, node: AskedNode = "") -> None:
    """List a node's stores, and say why one cannot be written to.

    Example: blixard vm backup stores --node node2
    """
    found = (await session.client.vm_backup_stores(node=node)).stores
    rows = [
        (
            store.name,
            store.path,
            store.id,
            store.id and format_bytes(store.free_bytes),
            moment(store.scrubbed_at_ms) if store.scrubbed_at_ms else "",
            _store_state(store),
        )
        for store in found
    ]
    headers = ("NAME", "PATH", "ID", "FREE", "SCRUBBED", "STATE")
    session.show_list(found, [store.name for store in found], lambda: table(headers, rows))


@command(app, "init")
async def init(
    session: Session,
    store: Annotated[str, typer.Argument(metavar="[STORE]", help="A name of backup.stores.")] = "",
    node: AskedNode = "",
) -> None:
    """Make a directory a store: once, while it is mounted.

    Example: blixard vm backup init nas
    """
    reply = await session.client.init_vm_backup_store(store, node=node)
    if (made := reply.store) is None or made.problem:
        raise BlixardError(Code.FAILED_PRECONDITION, made.problem if made else "it is no store")
    done = "is a store now" if reply.changed else "is a store already"
    session.result(
        reply, f"{made.name} ({made.path}) {done}, with {format_bytes(made.free_bytes)} free"
    )


def _restore_hint(error: BlixardError, name: str) -> str:
    if error.code is Code.ALREADY_EXISTS and error.field == "new_name":
        return "--name NAME makes a new VM; --replace gives this one the disks of the backup"
    if error.field == "replace" and "has to be stopped" in error.message:
        return f"blixard vm stop {name}"
    if error.field == "without_user_data":
        return "--without-user-data; see docs/guides/backups.md, On another cluster"
    if error.field.endswith(".network"):
        return "--network names another; blixard network list"
    if error.field == "on_node" or error.field.startswith("spec.placement"):
        return "--node names another node"
    if error.code is Code.NOT_FOUND and error.field in {"name", "backup"}:
        return "blixard vm backup list"
    return ""


def _taken(backup: VmBackup) -> str:
    read = f"{format_bytes(backup.read_bytes)} {'of changes ' if backup.incremental else ''}read"
    written = f"{format_bytes(backup.written_bytes)} written"
    return f"backup {backup.id} of {backup.name} is in store {backup.store}: {read}, {written}"


def _store_state(store: VmBackupStore) -> str:
    counts = f"damaged backups: {store.damaged_backups}, damaged packs: {store.damaged_packs}"
    damage = counts if store.damaged_backups or store.damaged_packs else ""
    return "; ".join(filter(None, (store.problem, damage))) or "ready"


def _freed(reply: r.DeleteVmBackupsReply) -> str:
    later = f"; {format_bytes(reply.waiting_bytes)} more when the backups under way have ended"
    return f"{format_bytes(reply.freed_bytes)} freed{later if reply.waiting_bytes else ''}"


def _table(backups: Sequence[VmBackup], vms: Sequence[Vm], cluster_id: str) -> str:
    """Format backups. Add the UUID if a name was reused, and the cluster if there are several."""
    identities = {(backup.name, backup.uuid) for backup in backups}
    identities |= {(vm.spec.name, vm.uuid) for vm in vms}
    reused = len(identities) > len({name for name, _ in identities})
    shared = len({cluster_id, *(backup.cluster_id for backup in backups)} - {""}) > 1
    rows = [
        (
            backup.id,
            backup.name,
            moment(backup.created_at_ms),
            format_bytes(backup.size_bytes),
            format_bytes(backup.written_bytes),
            "yes" if backup.quiesced else "no",
            backup.schedule,
            backup.damage or "",
            *[backup.uuid] * reused,
            *["this" if backup.cluster_id == cluster_id else backup.cluster_id] * shared,
        )
        for backup in backups
    ]
    headers = ("ID", "VM", "TAKEN", "DISKS", "WRITTEN", "QUIESCED", "SCHEDULE", "DAMAGE")
    origin = (*["UUID"] * reused, *["CLUSTER"] * shared)
    return owned((*headers, *origin), rows, (backup.tenant for backup in backups))
