"""Formats VMs, images, tokens and the cluster's status."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from datetime import UTC, datetime
from itertools import zip_longest

from blixard.cli.base.tables import pairs, table, tenant_table
from blixard.cli.views import ha as ha_views
from blixard.cli.views import replication as replication_views
from blixard.cli.views.clocks import format_skew
from blixard.cli.views.space import space_rows, used_by_vm
from blixard.model import ha, io_limits, quiesce
from blixard.model.backup_coverage import BackupCoverage
from blixard.model.cluster import Member, MemberState, Token
from blixard.model.device import DeviceAssignment
from blixard.model.image import Image, ImageStreaming
from blixard.model.placement import GROUPS, PlacementSpec
from blixard.model.requests import (
    BrowserSession,
    DiskSpace,
    GetClusterStatusReply,
    HealthCheckReply,
    ImageTransfer,
)
from blixard.model.syntax.disk_options import option_words
from blixard.model.syntax.sizes import format_bytes, format_mib
from blixard.model.vm import Autostart, DiskSpec, NicSpec, SnapshotState, Vm, VmSnapshot, VmSpec
from blixard.model.vm_fields import SETTINGS, Kind

_SETTINGS_WITH_OWN_ROW = {
    *("description", "image", "image_streaming", "pool", "disk_mib", "cdrom", "security_groups"),
    *("vcpus", "max_vcpus", "memory_mib", "max_memory_mib", "hostname", "hardware_revision"),
    *("autostart", "autostart_order", "autostart_delay_seconds", "devices", "isolation"),
    *ha.FIELDS,
    *io_limits.FIELDS,
    *quiesce.FIELDS,
}


def vm_table(vms: Sequence[Vm], disks: Sequence[DiskSpace] = ()) -> str:
    """Format VMs as a table, with the space that their `disks` use."""
    used = used_by_vm(disks)
    headers = ("NAME", "STATE", "NODE", "VCPUS", "MEMORY", "IMAGE", "ADDRESS")
    any_replicated = any(vm.status.protection for vm in vms)
    any_backups = any(
        (backup := vm.status.backup) and (backup.last or backup.scheduled) for vm in vms
    )
    return tenant_table(
        (
            *headers,
            *(["DISK USED"] if used else []),
            *(["COPY"] if any_replicated else []),
            *(["LAST BACKUP"] if any_backups else []),
        ),
        (
            (
                vm.spec.name,
                vm.status.state.value + _disk_note(vm),
                vm.node,
                str(vm.spec.vcpus),
                format_mib(vm.spec.memory_mib),
                vm.image or vm.spec.image,
                next(iter(vm.status.addresses), ""),
                *([used.get(vm.spec.name, "")] if used else []),
                *([replication_views.format_summary(vm)] if any_replicated else []),
                *([_backup_summary(vm.status.backup)] if any_backups else []),
            )
            for vm in vms
        ),
        (vm.tenant for vm in vms),
    )


def vm_details(vm: Vm, *, exists: bool = True, space: Sequence[DiskSpace] = ()) -> str:
    """Format all details of a VM. If `exists` is false, the VM is the result of a dry run."""
    spec, status = vm.spec, vm.status
    inherits_streaming = spec.image_streaming is ImageStreaming.INHERIT
    return pairs(
        (
            ("name", spec.name),
            ("tenant", vm.tenant),
            *zip_longest(["description"], spec.description.split("\n"), fillvalue=""),
            ("state", status.state.value if exists else ""),
            ("message", status.message),
            ("disk damage", status.disk_damage),
            ("restarts after a crash", str(status.crash_restarts or "")),
            ("image streaming", "" if inherits_streaming else spec.image_streaming.value),
            ("requested", vm.power.value),
            ("node", vm.node),
            ("home", vm.home),
            ("vcpus", _with_maximum(str(spec.vcpus), str(spec.max_vcpus or ""))),
            ("memory", _format_memory(vm)),
            ("disk", format_mib(spec.disk_mib) if spec.disk_mib else ""),
            ("volumes", ", ".join(map(format_volume, spec.disks))),
            *space_rows(space),
            ("cdrom", spec.cdrom),
            ("image", vm.image or spec.image),
            ("image sha256", vm.image_sha256),
            ("machine", status.machine),
            ("hardware", f"revision {spec.hardware_revision}" if spec.hardware_revision else ""),
            ("platform", f"{vm.platform} (CPU baseline)" if vm.platform else ""),
            ("addresses", ", ".join(status.addresses)),
            ("guest agent", "connected" if status.agent_connected else ""),
            ("pool", vm.status.pool if exists else spec.pool),
            ("interfaces", ", ".join(map(format_interface, spec.nics))),
            ("forwards", ", ".join(_format_forwards(spec))),
            ("security groups", ", ".join(spec.security_groups)),
            ("isolation", spec.isolation.value),
            ("devices", ", ".join(spec.devices)),
            *(("host device", _format_assignment(held)) for held in vm.status.devices),
            ("I/O limits", _format_io_limits(spec)),
            ("hostname", spec.hostname),
            *_plain_settings(spec),
            ("autostart", _format_autostart(spec)),
            *((name.replace("_", " "), value) for name, value in _placement_rows(spec.placement)),
            *replication_views.details(vm),
            *ha_views.details(vm),
            *(_backup_rows(status.backup) if status.backup and exists else ()),
            ("labels", format_mapping(spec.labels)),
            ("user data", f"hmac-sha256 {vm.user_data_sha256}" if vm.user_data_sha256 else ""),
            *(("pending change", change.message) for change in status.pending_changes),
            ("reboot needed", "yes" if status.reboot_required else ""),
            ("snapshots", ", ".join(map(_snapshot_label, vm.snapshots))),
            ("reverting to", vm.reverting_to),
            ("uuid", vm.uuid),
            ("created", format_time(vm.created_at_ms) if exists else ""),
        )
    )


def _backup_summary(backup: BackupCoverage | None) -> str:
    if backup is None:
        return ""
    when = format_time(backup.last.at_ms) if backup.last else "none"
    return when if backup.scheduled else f"{when} (no schedule)"


def _backup_rows(backup: BackupCoverage) -> Iterator[tuple[str, str]]:
    if last := backup.last:
        yield "last backup", f"{format_time(last.at_ms)} ({last.id} in store {last.store})"
    else:
        yield "last backup", "none"
    unnamed = "a schedule for all tenants" if backup.scheduled else "none"
    yield "schedules", ", ".join(backup.schedules) or unnamed


def _plain_settings(spec: VmSpec) -> Iterator[tuple[str, str]]:
    """Yield the settings that differ from their defaults and that no other row shows."""
    for field in SETTINGS:
        value = getattr(spec, field.name)
        is_hidden = field.secret or field.kind is Kind.DOCUMENT
        if is_hidden or value == field.empty or field.name in _SETTINGS_WITH_OWN_ROW:
            continue
        if isinstance(value, bool):
            value = "yes" if value else "no"
        elif isinstance(value, tuple):
            value = ", ".join(value)
        yield field.option_name.replace("_", " "), f"{value} {field.unit}".rstrip()


def _placement_rows(placement: PlacementSpec) -> Iterator[tuple[str, str]]:
    """Yield a VM's placement constraints."""
    for name in GROUPS:
        yield name, ", ".join(getattr(placement, name))
    yield "node_labels", format_mapping(placement.node_labels)


def _format_autostart(spec: VmSpec) -> str:
    """Format a VM's autostart settings. Return '' if they are the defaults."""
    order = f"order {spec.autostart_order}" if spec.autostart_order else ""
    delay = spec.autostart_delay_seconds
    parts = (order, f"{delay} s delay before later VMs" if delay else "")
    details = ", ".join(part for part in parts if part)
    if spec.autostart is Autostart.PREVIOUS and not details:
        return ""
    return f"{spec.autostart.value} ({details})" if details else spec.autostart.value


def _format_assignment(held: DeviceAssignment) -> str:
    addresses = ", ".join(device.address for device in held.devices)
    return f"{held.device_class}: {addresses} on {held.node}" + (held.mac and f", MAC {held.mac}")


def _format_io_limits(spec: VmSpec) -> str:
    limits = (
        (spec.disk_limit_mib_per_second, f"disks {format_mib(spec.disk_limit_mib_per_second)}/s"),
        (spec.disk_limit_iops, f"disks {spec.disk_limit_iops} IOPS"),
        (
            spec.network_limit_mbit_per_second,
            f"each interface {spec.network_limit_mbit_per_second} Mbit/s",
        ),
    )
    return ", ".join(text for limit, text in limits if limit)


def _format_memory(vm: Vm) -> str:
    spec, guest_mib = vm.spec, vm.status.memory_mib
    maximum = format_mib(spec.max_memory_mib) if spec.max_memory_mib else ""
    shown = _with_maximum(format_mib(spec.memory_mib), maximum)
    return (
        shown
        if guest_mib in {0, spec.memory_mib}
        else f"{shown}; the guest has {format_mib(guest_mib)}"
    )


def _with_maximum(value: str, maximum: str) -> str:
    return f"{value} (at most {maximum})" if maximum else value


def _format_forwards(spec: VmSpec) -> list[str]:
    return [
        f"{forward.listener} to {forward.guest_port}"
        for nic in spec.nics
        for forward in nic.forwards or ()
    ]


def format_interface(nic: NicSpec) -> str:
    """Format an interface: its network, its MAC, and its assigned or static addresses."""
    static = (*(nic.static_addresses or ()), *(f"via {via}" for via in nic.gateways or ()))
    return " ".join(filter(None, (nic.network, nic.mac, nic.address or "", *static)))


def format_volume(disk: DiskSpec) -> str:
    """Format a VM's volume: its name, its size and its options."""
    size = f" {format_mib(disk.size_mib)}" if disk.size_mib else ""
    bus = f" on {disk.bus}" if disk.bus else ""
    options = "".join(f" {word}" for word in option_words(disk) if not word.startswith("bus="))
    return f"{disk.volume}{size}{bus}{options}"


def vm_line(vm: Vm) -> str:
    """Format a VM's state and node as one line."""
    where = f" on {vm.node}" if vm.node else ""
    return f"{vm.spec.name} is {vm.status.state.value}{where}"


def image_table(images: Sequence[Image]) -> str:
    """Format images as a table, with the ISO files last."""
    images = sorted(images, key=lambda image: image.is_iso)
    headers = ("NAME", "VERSION", "FORMAT", "SIZE", "DISK", "VMS", "SHA256", "STATE")
    return tenant_table(
        headers,
        (
            (
                image.name,
                image.version,
                _format_name(image),
                format_bytes(image.size_bytes),
                format_bytes(image.virtual_size_bytes),
                str(image.used_by),
                image.sha256[:16],
                f"damaged on {', '.join(image.damaged_on)}" if image.damaged_on else "ok",
            )
            for image in images
        ),
        (image.tenant for image in images),
    )


def _format_name(image: Image) -> str:
    return "iso" if image.is_iso else image.format.value


def image_details(image: Image, pending: Iterable[ImageTransfer] = ()) -> str:
    """Format all details of an image, including its pending transfers."""
    pending_texts = [
        f"{transfer.node}: {transfer.phase.value} ({transfer.problem or transfer.reason})"
        for transfer in pending
    ]
    return pairs(
        (
            ("name", image.name),
            ("version", image.version),
            ("tenant", image.tenant),
            ("sha256", image.sha256),
            ("format", _format_name(image)),
            *_source_rows(image),
            ("size", format_bytes(image.size_bytes)),
            ("disk", format_bytes(image.virtual_size_bytes)),
            ("metadata", format_mapping(image.metadata)),
            ("stored on", ", ".join(image.holders)),
            ("copies", str(image.placing.replicas or "")),
            ("pinned on", ", ".join(image.placing.pins)),
            ("prefetched to", ", ".join(image.placing.prefetch)),
            ("damaged on", ", ".join(image.damaged_on) or "none"),
            *((("pending on", "; ".join(pending_texts)),) if pending_texts else ()),
            ("used by", f"{image.used_by} VM{'s' * (image.used_by != 1)}"),
            ("created", format_time(image.created_at_ms)),
        )
    )


def _source_rows(image: Image) -> list[tuple[str, str]]:
    """Return the rows that describe an image's source file, if the image records one."""
    if (source := image.source) is None:
        return []
    rows = [("made of", source.form), ("source sha256", source.sha256)] if source.form else []
    return [*rows, *([("source sha512", source.sha512)] if source.sha512 else [])]


def token_table(tokens: Iterable[Token], now_ms: int) -> str:
    """Format API tokens as a table."""
    headers = ("ID", "NAME", "ROLE", "STATE", "CREATED", "EXPIRES", "TENANTS")
    return table(
        headers,
        (
            (
                token.id,
                token.name,
                token.role.value + (" (delegated)" if token.delegated else ""),
                token_state(token, now_ms),
                format_time(token.created_at_ms),
                format_time(token.expires_at_ms) or "never",
                ", ".join(token.tenants) or "all",
            )
            for token in tokens
        ),
    )


def session_table(sessions: Iterable[BrowserSession]) -> str:
    """Format browser sessions as a table."""
    return table(
        ("ID", "USER", "ROLE", "STATE", "CREATED", "EXPIRES", "TENANTS"),
        (
            (
                session.id,
                f"{session.kind}:{session.name}",
                session.role.value,
                "unused link" if session.unused_link else "signed in",
                format_time(session.created_at_ms),
                format_time(session.expires_at_ms),
                ", ".join(session.tenants) or "all",
            )
            for session in sessions
        ),
    )


def token_state(token: Token, now_ms: int) -> str:
    """Return a token's state: active, expired or revoked."""
    if token.revoked:
        return "revoked"
    return "expired" if 0 < token.expires_at_ms <= now_ms else "active"


def cluster_details(
    status: GetClusterStatusReply,
    health: HealthCheckReply,
    members: Sequence[Member],
    problems: str,
) -> str:
    """Format the cluster's status and its nodes. If the status is unavailable, give the reason."""
    ready = ("ready", "yes" if health.healthy else f"no: {health.message}")
    if not status.cluster_id:
        return pairs([ready, ("problems", problems)])
    single = len(status.nodes) == 1 and len(members) <= 1
    rows = [
        ("cluster", status.cluster_id),
        ("node" if single else "leader", status.leader),
        ("members", "" if single else ", ".join(map(format_member, members))),
        ("version", status.version),
        ready,
        ("vms", f"{status.vms} ({status.vms_running} running)"),
        ("images", str(status.images)),
    ]
    for node in status.nodes:
        name = "hypervisor" if single else f"hypervisor of {node.name}"
        accelerator = f" ({node.accelerator})" if node.accelerator else ""
        rows.append((name, f"{node.hypervisor}{accelerator}"))
    rows += [("ca sha256", status.ca_sha256), ("problems", problems)]
    return pairs(rows)


def format_member(value: Member) -> str:
    """Format a member's name, with its state or clock skew if there is a problem."""
    if value.clock is not None and value.clock.wrong:
        return f"{value.name} (clock {format_skew(value.clock)})"
    if value.state in {MemberState.READY, MemberState.UNKNOWN}:
        return value.name
    return f"{value.name} ({value.state.value.replace('_', ' ')})"


def format_mapping(value: Mapping[str, str]) -> str:
    """Format labels or metadata, sorted by key."""
    return ", ".join(f"{key}={value[key]}" for key in sorted(value))


def format_time(unix_ms: int) -> str:
    """Format a time in UTC to the second. Return '' for 0."""
    if not unix_ms:
        return ""
    return datetime.fromtimestamp(unix_ms / 1000, UTC).strftime("%Y-%m-%d %H:%M:%S UTC")


def _disk_note(vm: Vm) -> str:
    if vm.status.root_disk_lost or vm.status.lost_volumes:
        return " (disk lost)"
    if vm.status.rolled_back:
        return " (rolled back)"
    if vm.status.lost_firmware_state:
        return " (firmware state lost)"
    if vm.status.live_copy:
        return f" (live {vm.status.live_copy.kind})"
    return " (disk damaged)" if vm.status.disk_damage else ""


def _snapshot_label(snapshot: VmSnapshot) -> str:
    return f"{snapshot.name} (failed)" if snapshot.state is SnapshotState.FAILED else snapshot.name
