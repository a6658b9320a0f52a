"""``blixard vm``: creates, updates and waits for VMs."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import Annotated, Any

import typer
from msgspec.structs import replace

from blixard.cli.base import vm_fields
from blixard.cli.base.completion import node_names
from blixard.cli.base.options import Tenant, command
from blixard.cli.base.ownership import IfTenant, require_tenant
from blixard.cli.base.progress import spinner
from blixard.cli.base.session import Session
from blixard.cli.base.values import disks, mapping
from blixard.cli.base.wait import (
    Start,
    Timeout,
    Wait,
    effective_timeout,
    start_targets,
    vm_spinner,
    wait_for_vm,
)
from blixard.cli.guest.console import Follow, Tail, write_log
from blixard.cli.images.catalog import pull_with_progress
from blixard.cli.views import replication as replication_views
from blixard.cli.views.records import vm_line
from blixard.cli.vm import attachments, cloud_init
from blixard.cli.vm.dry_run import show_placement
from blixard.cli.vm.network import Nics
from blixard.cli.vm.query import Name
from blixard.cli.vm.volume_moves import after_volume_moves
from blixard.model.errors import BlixardError, Reason
from blixard.model.hardware import BootDevice
from blixard.model.pending_change import ChangeState
from blixard.model.placement import PlacementSpec
from blixard.model.platform import PlatformWish
from blixard.model.vm import DesiredState, NicSpec, Vm, WaitCondition

NewName = Annotated[str, typer.Argument(metavar="NAME", help="Name of the VM.")]
AllowUnprotected = Annotated[
    bool,
    typer.Option(
        "--allow-unprotected",
        help="Turn high availability on even if the VM cannot fail over, for lack of room or "
        "of a safe pool.",
    ),
]


@command("vm create", option_groups=vm_fields.OPTION_GROUPS, extra_options=vm_fields.CREATE_OPTIONS)
async def create(
    session: Session,
    /,
    name: NewName,
    image: vm_fields.ImageName = None,
    label: vm_fields.Labels = None,
    ssh_key: cloud_init.SshKeys = None,
    user: cloud_init.User = "",
    password: cloud_init.Password = None,
    packages: cloud_init.Packages = None,
    user_data: vm_fields.UserData = None,
    volume: vm_fields.Volumes = None,
    apart: vm_fields.Apart = None,
    together: vm_fields.Together = None,
    prefer_apart: vm_fields.PreferApart = None,
    prefer_together: vm_fields.PreferTogether = None,
    node_label: vm_fields.NodeLabels = None,
    copies: replication_views.ReplicaCount = None,
    copy_every: replication_views.ReplicationInterval = None,
    allow_unprotected: AllowUnprotected = False,
    start: Start = True,
    wait: Wait = True,
    wait_timeout: Timeout = None,
    nic: Nics = None,
    tenant: Tenant = "",
    node: Annotated[
        str,
        typer.Option(
            metavar="NODE",
            help="Create the VM on this node, and make it the VM's home node for 'blixard node "
            "return'. Default: the scheduler chooses.",
            autocompletion=node_names,
        ),
    ] = "",
    dry_run: Annotated[
        bool,
        typer.Option(
            "--dry-run",
            help="Show which node would be chosen, and why not the others. Create nothing.",
        ),
    ] = False,
    **settings: Any,
) -> None:
    """Create a VM from an image or an empty disk, and start it.

    The scheduler chooses a node, which fetches the image if necessary. An image that the cluster
    lacks is first pulled from the image catalogue. Use --no-start to leave the VM stopped.

    SSH cannot reach a VM on the default network, user. A VM on nat is reachable from its host, and
    a VM on a bridge from your LAN.

    Examples:
        blixard vm create web1 --image debian:13 --nic network=nat \\
        --ssh-key ~/.ssh/id_ed25519.pub
        blixard vm create db1 --image debian:13 --vcpus 4 --memory 8GiB --copies 1
        blixard vm create web2 --image debian:13 --nic network=nat,forward=2222:22
        blixard vm create desk1 --cdrom debian-netinst:13 --disk 32GiB
    """
    session.vm, session.image = name, image or ""
    spec, mask = vm_fields.spec_from_options(
        name=name,
        image=image,
        labels=mapping(label, "--label") if label else None,
        user_data=cloud_init.build_user_data(name, user_data, ssh_key, password, packages, user),
        nics=_requested_nics(nic),
        disks=disks(volume) if volume else None,
        placement=vm_fields.placement(apart, together, prefer_apart, prefer_together, node_label),
        protect=replication_views.replication_settings(copies, copy_every),
        **vm_fields.setting_values(settings),
    )
    can_install = spec.disk_mib and (spec.cdrom or BootDevice.NETWORK in spec.boot_order)
    if not image and not can_install:
        raise typer.BadParameter(
            "missing: give an image, or --disk with --cdrom or with '--boot-order disk,network'",
            param_hint="--image",
        )
    if ssh_key and not nic:
        session.print_warning(
            f"blixard: warning: SSH cannot reach {name} on the default network, user: use "
            "--nic network=nat, or a bridge from 'blixard network list'"
        )
    if dry_run:
        state = DesiredState.STARTED if start else DesiredState.STOPPED
        await show_placement(
            session,
            spec,
            state=state,
            tenant=tenant,
            on_node=node,
            mask=mask,
            allow_unprotected=allow_unprotected,
        )
        return
    power, goal = start_targets(start)

    async def create_and_wait() -> Vm:
        with vm_spinner(session, f"creating {name}", name):
            given = vm_fields.explicit_default_fields(spec, mask)
            call = partial(
                session.client.create_vm,
                spec,
                power=power,
                tenant=tenant,
                on_node=node,
                given=given,
                allow_unprotected=allow_unprotected,
            )
            created = await after_volume_moves(call, wait_timeout)
            return await wait_for_vm(session, created, goal, wait, wait_timeout)

    try:
        vm = await create_and_wait()
    except BlixardError as error:
        if error.reason != Reason.IMAGE_NOT_PULLED:
            raise
        await pull_with_progress(session, spec.image)
        vm = await create_and_wait()
    session.show_result(vm, vm_line(vm))


@command(
    "vm update",
    prompt=attachments.DETACH_PROMPT,
    prompt_if="detached",
    resolve_arguments=attachments.resolve_detached,
    option_groups=vm_fields.OPTION_GROUPS,
    extra_options=vm_fields.UPDATE_OPTIONS,
)
async def update(
    session: Session,
    /,
    name: Name,
    label: vm_fields.Labels = None,
    add_label: Annotated[
        list[str] | None,
        typer.Option(metavar="KEY=VALUE", help="Set a label, and keep the others. Repeatable."),
    ] = None,
    remove_label: Annotated[
        list[str] | None,
        typer.Option(metavar="KEY", help="Remove a label, and keep the others. Repeatable."),
    ] = None,
    no_labels: Annotated[bool, typer.Option("--no-labels", help="Remove all labels.")] = False,
    nic: Nics = None,
    no_nics: Annotated[
        bool, typer.Option("--no-nics", help="Remove all network interfaces.")
    ] = False,
    no_network_config: Annotated[
        bool,
        typer.Option(
            "--no-network-config",
            help="Remove the VM's network-config, which a static address in --nic replaces.",
        ),
    ] = False,
    volume: vm_fields.Volumes = None,
    add_volume: attachments.AddVolumes = None,
    remove_volume: attachments.RemoveVolumes = None,
    no_volumes: Annotated[
        bool, typer.Option("--no-volumes", help="Detach all volumes. The volumes are not deleted.")
    ] = False,
    apart: vm_fields.Apart = None,
    together: vm_fields.Together = None,
    prefer_apart: vm_fields.PreferApart = None,
    prefer_together: vm_fields.PreferTogether = None,
    node_label: vm_fields.NodeLabels = None,
    copies: replication_views.ReplicaCount = None,
    copy_every: replication_views.ReplicationInterval = None,
    allow_unprotected: AllowUnprotected = False,
    data_lost: Annotated[
        bool,
        typer.Option(
            "--data-lost",
            help="Allow --copies 0 even if a replica is the VM's best reachable copy. "
            "Writes that only the replica has are lost.",
        ),
    ] = False,
    anywhere: Annotated[
        bool, typer.Option("--anywhere", help="Remove all placement rules and preferences.")
    ] = False,
    home: Annotated[
        str,
        typer.Option(
            metavar="NODE",
            help="Set the home node, to which 'blixard node return' migrates the VM. '*' "
            "removes the home node.",
            autocompletion=node_names,
        ),
    ] = "",
    ssh_key: cloud_init.SshKeys = None,
    user: cloud_init.User = "",
    password: cloud_init.Password = None,
    packages: cloud_init.Packages = None,
    user_data: vm_fields.UserData = None,
    first_boot_only: cloud_init.FirstBootOnly = False,
    platform: Annotated[
        PlatformWish | None,
        typer.Option(
            help="Change the CPU model and machine type at the next start. 'current' selects "
            "the cluster's CPU baseline (see 'blixard cluster platform'). 'host' passes "
            "the host's CPU through, which limits live migration to identical hosts.",
        ),
    ] = None,
    tenant: Annotated[
        str,
        typer.Option(metavar="TENANT", help="Transfer the VM and its volumes to this tenant."),
    ] = "",
    backups_from: Annotated[
        str,
        typer.Option(
            metavar="TENANT",
            help="Take over the VM's backups and old disks from this former tenant.",
        ),
    ] = "",
    if_tenant: IfTenant = "",
    wait: Wait = True,
    wait_timeout: Timeout = None,
    **settings: Any,
) -> None:
    """Change a VM's settings.

    Settings that you do not give are unchanged. --label, --nic and --volume each replace the
    complete list. If that detaches a volume, the command asks first. It waits until the VM's node
    has applied the change, and reports what is still pending, such as a restart. Repeat the command
    to retry a change that has failed.

    --ssh-key, --user, --password, --packages and --user-data together replace all of the VM's
    user-data. A guest that has booted gets the SSH keys and the password through its guest agent,
    and everything else at its next first boot, such as after a rebuild.

    Examples:
        blixard vm update web1 --vcpus 4 --memory 8GiB
        blixard vm update db1 --add-label owner=dba --remove-label trial
        blixard vm update web1 --add-volume log,size=1GiB
        blixard vm update db1 --copies 1 --copy-every 5m
        blixard vm update db1 --disk-rate-limit 100MiB --network-rate-limit 1gbit
    """
    session.vm = name
    if no_labels and label:
        raise typer.BadParameter("cannot be combined with --label", param_hint="--no-labels")
    if no_volumes and volume:
        raise typer.BadParameter("cannot be combined with --volume", param_hint="--no-volumes")
    edits_volumes = bool(add_volume or remove_volume)
    if edits_volumes and (volume or no_volumes):
        raise typer.BadParameter(
            "cannot be combined with --volume or --no-volumes",
            param_hint="--add-volume, --remove-volume",
        )
    place_options = (apart, together, prefer_apart, prefer_together, node_label)
    if anywhere and any(place_options):
        raise typer.BadParameter(
            "cannot be combined with placement options", param_hint="--anywhere"
        )
    labels = mapping(label, "--label") if label or no_labels else None
    spec, mask = vm_fields.spec_from_options(
        name=name,
        labels=labels,
        nics=_requested_nics(nic, no_nics),
        network_config="" if no_network_config else None,
        disks=disks(volume) if volume or no_volumes or edits_volumes else None,
        user_data=cloud_init.build_user_data(name, user_data, ssh_key, password, packages, user),
        placement=PlacementSpec() if anywhere else vm_fields.placement(*place_options),
        protect=replication_views.replication_settings(copies, copy_every),
        **vm_fields.setting_values(settings),
    )
    if (
        not (mask or tenant or backups_from or home or add_label or remove_label)
        and platform is None
    ):
        raise typer.BadParameter(
            "give at least one setting to change", param_hint="--vcpus, --memory, --label ..."
        )
    before = await session.client.vm(name)
    require_tenant(f"VM {name}", before.tenant, if_tenant)
    if placement := vm_fields.placement(*place_options, current=before.spec.placement):
        spec = replace(spec, placement=placement)
    if replication := replication_views.replication_settings(
        copies, copy_every, before.spec.protect
    ):
        spec = replace(spec, protect=replication)
    if edits_volumes:
        spec = replace(spec, disks=attachments.edited(before, add_volume, remove_volume))
    call = partial(
        session.client.update_vm,
        spec,
        update_mask=mask,
        new_tenant=tenant,
        backups_from=backups_from,
        platform=platform,
        home=home,
        data_lost=data_lost,
        allow_unprotected=allow_unprotected,
        # An outdated list would detach a volume that somebody has attached meanwhile.
        expect_revision=before.revision if edits_volumes else 0,
        add_labels=mapping(add_label, "--add-label"),
        remove_labels=remove_label or (),
        first_boot_only=first_boot_only,
    )
    vm = await after_volume_moves(call, wait_timeout)
    is_retry = _has_failed_change(before) and not _has_failed_change(vm)
    user_data_changed = vm.user_data_sha256 != before.user_data_sha256 or (
        "user_data" in mask and vm.revision != before.revision
    )
    fields = (*mask, "platform") if platform else mask
    if wait:
        with vm_spinner(session, f"changing {name}", name):
            vm = await session.client.wait_vm_update(
                vm, fields, timeout_seconds=effective_timeout(wait_timeout)
            )
    changed = (
        is_retry
        or user_data_changed
        or any(getattr(vm, part) != getattr(before, part) for part in ("spec", "platform", "home"))
    )
    done = "changed" if changed else "unchanged"
    if vm.tenant != before.tenant:
        done = ("changed, and " if changed else "") + f"transferred to tenant {vm.tenant}"
    elif not changed and backups_from not in {"", vm.tenant}:
        done = f"owned by tenant {vm.tenant}"  # The daemon's warnings say which backups have moved.
    session.show_result(vm, f"{name} is {done}{_restart_hint(vm, fields)}", *_pending_lines(vm))


def _restart_hint(vm: Vm, fields: Sequence[str]) -> str:
    """Ask for a restart, unless only other settings than `fields` need it."""
    for change in vm.status.pending_changes:
        is_own = not change.fields or not set(fields).isdisjoint(change.fields)
        if change.state is ChangeState.RESTART_REQUIRED and is_own:
            return f"; restart it: {change.message}"
    return ""


def _has_failed_change(vm: Vm) -> bool:
    return any(change.state is ChangeState.FAILED for change in vm.status.pending_changes)


def _pending_lines(vm: Vm) -> list[str]:
    """Describe the pending changes other than a restart, and how to wait for them."""
    changes = [c for c in vm.status.pending_changes if c.state is not ChangeState.RESTART_REQUIRED]
    lines = [change.message for change in changes]
    if changes and not _has_failed_change(vm):
        only_moves = all(change.state is ChangeState.MOVING for change in changes)
        condition = WaitCondition.DISKS_MOVED if only_moves else WaitCondition.APPLIED
        lines.append(f"to wait, run 'blixard vm wait {vm.spec.name} --for {condition}'")
    return lines


@command("vm wait")
async def wait_(
    session: Session,
    name: Name,
    goals: Annotated[
        list[WaitCondition] | None,
        typer.Option(
            "--for",
            metavar="CONDITION",
            help=f"Condition to wait for: {', '.join(WaitCondition)}. Repeatable. "
            "Default: running.",
        ),
    ] = None,
    console_text: Annotated[
        str, typer.Option(metavar="TEXT", help="Wait until this text appears in the serial log.")
    ] = "",
    wait_timeout: Timeout = None,
) -> None:
    """Wait until a VM meets a condition.

    A condition is a power state, an IP address, a connected guest agent, a text in the serial log,
    or the VM's deletion. After a change, 'updated' waits for the VM's node, 'disks_moved' for moves
    to another pool, and 'applied' for all pending changes, including those that need a restart.
    'copied' waits for the end of a live restore or a live import. 'cloud_init' waits until
    cloud-init has finished, and fails with its errors.

    Examples:
        blixard vm wait web1 --for cloud_init --timeout 10m
        blixard vm wait web1 --console-text login:
    """
    session.vm = name
    conditions = list(goals or [])
    if console_text and WaitCondition.CONSOLE not in conditions:
        conditions.append(WaitCondition.CONSOLE)
    if WaitCondition.CONSOLE in conditions and not console_text:
        raise typer.BadParameter("required with --for console", param_hint="--console-text")
    with spinner(f"waiting for {name}", quiet=session.settings.quiet):
        reply = await session.client.wait_vm(
            name,
            conditions or [WaitCondition.RUNNING],
            console_text=console_text,
            timeout_seconds=effective_timeout(wait_timeout),
        )
    line = vm_line(reply.vm) if reply.vm else f"{name} is absent"
    if WaitCondition.AGENT in conditions:
        line += ", and its guest agent is connected"
    if WaitCondition.CLOUD_INIT in conditions:
        line += ", and cloud-init has finished"
    session.show_result(reply, f"{line}: {reply.console_line}" if reply.console_line else line)


@command("vm console")
async def console(session: Session, name: Name, follow: Follow = False, tail: Tail = None) -> None:
    """Print a VM's serial log.

    This command is read-only. To type on the serial console, use 'blixard console'.

    Examples:
        blixard vm console web1 --follow
    """
    await write_log(session, name, follow=follow, tail=tail)


def _requested_nics(
    given: list[NicSpec] | None, remove_all: bool = False
) -> tuple[NicSpec, ...] | None:
    """Return the requested interfaces, or None if the options do not mention them."""
    if remove_all and given:
        raise typer.BadParameter("cannot be combined with --nic", param_hint="--no-nics")
    return tuple(given) if given else () if remove_all else None
