"""``blixard vm``: creates, updates and waits for VMs."""

from __future__ import annotations

from typing import Annotated

import typer
from msgspec.structs import replace

from blixard.cli.base import vm_fields
from blixard.cli.base.completion import node_names
from blixard.cli.base.options import Tenant, command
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
from blixard.cli.views import hardware
from blixard.cli.views import replication as replication_views
from blixard.cli.views.records import vm_line
from blixard.cli.vm import cloud_init
from blixard.cli.vm.dry_run import show_placement
from blixard.cli.vm.network import Nics
from blixard.cli.vm.query import Name
from blixard.model.placement import PlacementSpec
from blixard.model.platform import PlatformWish
from blixard.model.vm import DesiredState, NicSpec, WaitCondition

FIRST_BOOT_NOTE = (
    "cloud-init reads user-data only at the first boot. If the guest has already "
    "booted, run 'cloud-init clean' in the guest and restart it"
)

NewName = Annotated[str, typer.Argument(metavar="NAME", help="Name of the VM.")]


@command("vm create", option_groups=vm_fields.OPTION_GROUPS)
async def create(
    session: Session,
    name: NewName,
    image: vm_fields.ImageName,
    vcpus: vm_fields.Vcpus = None,
    memory: vm_fields.Memory = None,
    disk: vm_fields.Disk = None,
    description: vm_fields.Description = None,
    label: vm_fields.Labels = None,
    hostname: vm_fields.Hostname = None,
    ssh_key: cloud_init.SshKeys = None,
    password: cloud_init.Password = None,
    packages: cloud_init.Packages = None,
    user_data: vm_fields.UserData = None,
    network_config: vm_fields.NetworkConfig = None,
    firmware: vm_fields.BootFirmware = None,
    graphics: vm_fields.GraphicsOption = None,
    os: hardware.Os = None,
    disk_bus: hardware.Bus = None,
    nic_model: hardware.Model = None,
    clock: hardware.Clock = None,
    tpm: hardware.Tpm = None,
    secure_boot: hardware.SecureBoot = None,
    hyperv: hardware.Hyperv = None,
    drivers: hardware.Drivers = None,
    max_vcpus: vm_fields.MaxVcpus = None,
    max_memory: vm_fields.MaxMemory = None,
    volume: vm_fields.Volumes = None,
    cdrom: vm_fields.Cdrom = None,
    autostart: vm_fields.AutostartOption = None,
    autostart_order: vm_fields.StartOrder = None,
    autostart_delay: vm_fields.StartDelay = None,
    apart: vm_fields.Apart = None,
    together: vm_fields.Together = None,
    prefer_apart: vm_fields.PreferApart = None,
    prefer_together: vm_fields.PreferTogether = None,
    node_label: vm_fields.NodeLabels = None,
    copies: replication_views.ReplicaCount = None,
    copy_every: replication_views.ReplicationInterval = None,
    quiesce_replicas: replication_views.QuiesceReplicas = None,
    quiesce_backups: replication_views.QuiesceBackups = None,
    ha: vm_fields.Ha = None,
    max_loss: vm_fields.MaxLoss = None,
    on_crash: vm_fields.OnCrashOption = None,
    pool: vm_fields.PoolOption = None,
    image_streaming: vm_fields.ImageStreamingOption = None,
    disk_rate_limit: vm_fields.DiskRateLimit = None,
    disk_iops_limit: vm_fields.DiskIopsLimit = None,
    network_rate_limit: vm_fields.NetworkRateLimit = None,
    security_group: vm_fields.SecurityGroups = None,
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
) -> None:
    """Create a VM from an image and start it.

    The scheduler chooses a node, which fetches the image if necessary. Use --no-start to leave the
    VM stopped.

    Examples:
        blixard vm create web1 --image debian:12 --ssh-key ~/.ssh/id_ed25519.pub
        blixard vm create db1 --image debian:12 --vcpus 4 --memory 8GiB --copies 1
        blixard vm create web2 --image debian:12 --nic network=nat,forward=2222:22
    """
    session.vm, session.image = name, image
    spec, mask = vm_fields.spec_from_options(
        name=name,
        image=image,
        vcpus=vcpus,
        memory_mib=memory,
        disk_mib=disk,
        description=description,
        labels=mapping(label, "--label") if label else None,
        hostname=hostname,
        user_data=cloud_init.build_user_data(name, user_data, ssh_key, password, packages),
        network_config=network_config,
        nics=_requested_nics(nic),
        firmware=firmware,
        graphics=graphics,
        os=os,
        disk_bus=disk_bus,
        nic_model=nic_model,
        clock=clock,
        tpm=tpm,
        secure_boot=secure_boot,
        hyperv=hyperv,
        drivers=drivers,
        max_vcpus=max_vcpus,
        max_memory_mib=max_memory,
        disks=disks(volume) if volume else None,
        cdrom=cdrom,
        autostart=autostart,
        autostart_order=autostart_order,
        autostart_delay_seconds=autostart_delay,
        placement=vm_fields.placement(apart, together, prefer_apart, prefer_together, node_label),
        protect=replication_views.replication_settings(copies, copy_every),
        quiesce_replicas=quiesce_replicas,
        quiesce_backups=quiesce_backups,
        ha=ha,
        max_loss_seconds=max_loss,
        on_crash=on_crash,
        pool=pool,
        image_streaming=image_streaming,
        disk_limit_mib_per_second=disk_rate_limit,
        disk_limit_iops=disk_iops_limit,
        network_limit_mbit_per_second=network_rate_limit,
        security_groups=tuple(filter(None, security_group)) if security_group else None,
    )
    if dry_run:
        state = DesiredState.STARTED if start else DesiredState.STOPPED
        await show_placement(session, spec, state=state, tenant=tenant, on_node=node, mask=mask)
        return
    power, goal = start_targets(start)
    with vm_spinner(session, f"creating {name}", name):
        given = hardware.explicit_default_fields(spec, mask)
        vm = await session.client.create_vm(
            spec, power=power, tenant=tenant, on_node=node, given=given
        )
        vm = await wait_for_vm(session, vm, goal, wait, wait_timeout)
    session.show_result(vm, vm_line(vm))


@command("vm update", option_groups=vm_fields.OPTION_GROUPS)
async def update(
    session: Session,
    name: Name,
    vcpus: vm_fields.Vcpus = None,
    memory: vm_fields.Memory = None,
    disk: vm_fields.Disk = None,
    description: vm_fields.Description = None,
    label: vm_fields.Labels = None,
    no_labels: Annotated[bool, typer.Option("--no-labels", help="Remove all labels.")] = False,
    nic: Nics = None,
    no_nics: Annotated[
        bool, typer.Option("--no-nics", help="Remove all network interfaces.")
    ] = False,
    firmware: vm_fields.BootFirmware = None,
    graphics: vm_fields.GraphicsOption = None,
    os: hardware.Os = None,
    disk_bus: hardware.Bus = None,
    nic_model: hardware.Model = None,
    clock: hardware.Clock = None,
    tpm: hardware.Tpm = None,
    secure_boot: hardware.SecureBoot = None,
    hyperv: hardware.Hyperv = None,
    drivers: hardware.Drivers = None,
    max_vcpus: vm_fields.MaxVcpus = None,
    max_memory: vm_fields.MaxMemory = None,
    volume: vm_fields.Volumes = None,
    no_volumes: Annotated[
        bool, typer.Option("--no-volumes", help="Detach all volumes. The volumes are not deleted.")
    ] = False,
    cdrom: vm_fields.Cdrom = None,
    autostart: vm_fields.AutostartOption = None,
    autostart_order: vm_fields.StartOrder = None,
    autostart_delay: vm_fields.StartDelay = None,
    apart: vm_fields.Apart = None,
    together: vm_fields.Together = None,
    prefer_apart: vm_fields.PreferApart = None,
    prefer_together: vm_fields.PreferTogether = None,
    node_label: vm_fields.NodeLabels = None,
    copies: replication_views.ReplicaCount = None,
    copy_every: replication_views.ReplicationInterval = None,
    quiesce_replicas: replication_views.QuiesceReplicas = None,
    quiesce_backups: replication_views.QuiesceBackups = None,
    ha: vm_fields.Ha = None,
    max_loss: vm_fields.MaxLoss = None,
    on_crash: vm_fields.OnCrashOption = None,
    pool: vm_fields.PoolOption = None,
    image_streaming: vm_fields.ImageStreamingOption = None,
    disk_rate_limit: vm_fields.DiskRateLimit = None,
    disk_iops_limit: vm_fields.DiskIopsLimit = None,
    network_rate_limit: vm_fields.NetworkRateLimit = None,
    security_group: vm_fields.SecurityGroups = None,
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
    user_data: vm_fields.UserData = None,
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
) -> None:
    """Change a VM's settings.

    Settings that you do not give are unchanged. --label, --nic and --volume each replace the
    complete list, so a volume that you omit is detached. The command reports whether the VM must be
    restarted to apply the change.

    Examples:
        blixard vm update web1 --vcpus 4 --memory 8GiB
        blixard vm update web1 --volume data --volume log,size=1GiB
        blixard vm update db1 --copies 1 --copy-every 5m
        blixard vm update db1 --disk-rate-limit 100MiB --network-rate-limit 1gbit
    """
    session.vm = name
    if no_labels and label:
        raise typer.BadParameter("cannot be combined with --label", param_hint="--no-labels")
    if no_volumes and volume:
        raise typer.BadParameter("cannot be combined with --volume", param_hint="--no-volumes")
    place_options = (apart, together, prefer_apart, prefer_together, node_label)
    if anywhere and any(place_options):
        raise typer.BadParameter(
            "cannot be combined with placement options", param_hint="--anywhere"
        )
    labels = mapping(label, "--label") if label or no_labels else None
    spec, mask = vm_fields.spec_from_options(
        name=name,
        vcpus=vcpus,
        memory_mib=memory,
        disk_mib=disk,
        description=description,
        labels=labels,
        nics=_requested_nics(nic, no_nics),
        firmware=firmware,
        graphics=graphics,
        os=os,
        disk_bus=disk_bus,
        nic_model=nic_model,
        clock=clock,
        tpm=tpm,
        secure_boot=secure_boot,
        hyperv=hyperv,
        drivers=drivers,
        max_vcpus=max_vcpus,
        max_memory_mib=max_memory,
        disks=disks(volume) if volume or no_volumes else None,
        cdrom=cdrom,
        autostart=autostart,
        autostart_order=autostart_order,
        autostart_delay_seconds=autostart_delay,
        user_data=user_data,
        placement=PlacementSpec() if anywhere else vm_fields.placement(*place_options),
        protect=replication_views.replication_settings(copies, copy_every),
        quiesce_replicas=quiesce_replicas,
        quiesce_backups=quiesce_backups,
        ha=ha,
        max_loss_seconds=max_loss,
        on_crash=on_crash,
        pool=pool,
        image_streaming=image_streaming,
        disk_limit_mib_per_second=disk_rate_limit,
        disk_limit_iops=disk_iops_limit,
        network_limit_mbit_per_second=network_rate_limit,
        security_groups=tuple(filter(None, security_group)) if security_group else None,
    )
    if not mask and not tenant and platform is None and not home:
        raise typer.BadParameter(
            "give at least one setting to change", param_hint="--vcpus, --memory, --label ..."
        )
    before = await session.client.vm(name)
    if placement := vm_fields.placement(*place_options, current=before.spec.placement):
        spec = replace(spec, placement=placement)
    if replication := replication_views.replication_settings(
        copies, copy_every, before.spec.protect
    ):
        spec = replace(spec, protect=replication)
    vm = await session.client.update_vm(
        spec, update_mask=mask, new_tenant=tenant, platform=platform, home=home
    )
    user_data_changed = vm.user_data_sha256 != before.user_data_sha256
    changed = user_data_changed or any(
        getattr(vm, part) != getattr(before, part) for part in ("spec", "platform", "home")
    )
    done = "changed" if changed else "unchanged"
    if vm.tenant != before.tenant:
        done = ("changed, and " if changed else "") + f"transferred to tenant {vm.tenant}"
    restart_hint = "; restart it to apply the change" if vm.status.reboot_required else ""
    lines = [FIRST_BOOT_NOTE] if user_data_changed else []
    session.show_result(vm, f"{name} is {done}{restart_hint}", *lines)


@command("vm wait")
async def wait_(
    session: Session,
    name: Name,
    goals: Annotated[
        list[WaitCondition] | None,
        typer.Option("--for", help="Condition to wait for. Repeatable. Default: running."),
    ] = None,
    console_text: Annotated[
        str, typer.Option(metavar="TEXT", help="Wait until this text appears in the serial log.")
    ] = "",
    wait_timeout: Timeout = None,
) -> None:
    """Wait until a VM meets a condition.

    A condition is a power state, an IP address, a connected guest agent, a text in the serial log,
    or the VM's deletion.

    Examples:
        blixard vm wait web1 --for agent --timeout 10m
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
