"""Plans the creation of a VM on a node. Pure."""

from __future__ import annotations

from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from blixard.model.errors import BlixardError, Code, invalid
from blixard.model.ha import HaMode
from blixard.model.hardware import NEWEST_REVISION, BootDevice
from blixard.model.placement import ANY_NODE, PlacementSpec
from blixard.model.pool import stored_pool_name
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import EMPTY_BASE, ImageRecord, VmRecord
from blixard.model.standby import Protect
from blixard.model.tenant import DEFAULT, stored
from blixard.model.vm import DesiredState, Graphics, Isolation, NicSpec, Power, VmSpec
from blixard.model.vm_fields import FIELDS
from blixard.model.volume import MIB
from blixard.scheduler.placement import filters as placement
from blixard.scheduler.placement import platform
from blixard.scheduler.placement.tcp_paths import check_replication
from blixard.scheduler.vm import (
    address_conflicts,
    addresses,
    disk_options,
    ha_checks,
    hardware,
    nics,
    spec_checks,
    static_addresses,
)
from blixard.scheduler.vm.disks import (
    check_disc_tenants,
    check_image_available,
    check_image_tenant,
    find_image,
    resolve_media,
    volume_actions,
)
from blixard.scheduler.vm.image_requirements import (
    check_cpu_level,
    minimum_memory_mib,
    requirement_warnings,
)
from blixard.scheduler.vm.large_guests import slow_exit_warnings
from blixard.scheduler.vm.machine_layout import usable_layout
from blixard.scheduler.vm.update import DeclaredVm, DesiredVm, VmPlan
from blixard.state.access import vm_limits
from blixard.state.cluster import ClusterState
from blixard.state.devices import requirements as devices
from blixard.state.feature_levels import upgrade_is_finished
from blixard.state.pools import disks as pools
from blixard.state.pools.failover import ha_warnings

SECTOR_BYTES = 512


def draft_record(state: ClusterState, desired: DesiredVm) -> VmRecord:
    """Return the node-independent record of a new VM, with its tenant but no node.

    :raises BlixardError: for errors that would apply on every node.
    """
    if desired.state is DesiredState.PAUSED:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"VM {desired.spec.name} does not exist yet: only a running VM can be paused",
            field="state",
        )
    image = _root_image(state, desired)
    if not desired.has_saved_spec:
        source = state.vm(desired.clone_of)
        check_disc_tenants(state, desired.spec, source, desired.tenant)
        if source is None and image is not EMPTY_BASE:
            check_image_tenant(image, desired.spec.image, "spec.image", desired.tenant)
    spec = _within_quota(state, desired, _with_defaults(state, desired, image))
    spec_checks.check_pool(state, spec, desired.tenant)
    spec_checks.check_limits(spec, desired.given)
    spec_checks.check_network_limit(spec)
    if not desired.has_saved_spec:  # A restore drops the limits that do not fit.
        disk_options.check_limits(spec)
    hardware.check_devices(spec)
    ha_checks.check_spec(state, spec)
    power = Power.STOPPED
    if desired.state in {DesiredState.STARTED, DesiredState.RESTARTED}:
        power = Power.RUNNING
    draft = VmRecord(
        name=spec.name,
        uuid="",
        spec=spec,
        node="",
        image=image.key,
        image_sha256=image.sha256,
        image_format=image.format,
        disk_bytes=_disk_bytes(spec, image),
        power=power,
        power_generation=int(power is Power.RUNNING),
        tenant=stored(desired.tenant),
        root_location=pools.new_location(state, spec.pool),
    )
    if reason := devices.class_blocker(state, draft):
        raise BlixardError(Code.NOT_FOUND, reason, field=devices.FIELD)
    return draft


def check_boot_source(spec: VmSpec) -> None:
    """Check that a new VM has an image, or else a disk size and a source to install from.

    Without this check, a request that resizes a misspelled VM would create an empty VM.

    :raises BlixardError: INVALID_ARGUMENT.
    """
    if spec.image:
        return
    if not spec.cdrom and BootDevice.NETWORK not in spec.boot_order:
        raise invalid(
            "spec.image",
            f"missing: required because VM {spec.name} does not exist yet; to install onto an "
            "empty disk instead, give a disk size and a CD-ROM or network boot",
        )
    if not spec.disk_mib:
        raise invalid(
            "spec.image",
            f"missing: VM {spec.name} does not exist yet, and needs an image or the size of an "
            "empty disk",
        )


def _root_image(state: ClusterState, desired: DesiredVm) -> ImageRecord:
    """Return the image of a new VM's root disk, or EMPTY_BASE."""
    if "image" in desired.given and desired.spec.image:
        return find_image(state, desired.spec.image, "spec.image", desired.tenant)
    if not desired.clone_of and not desired.has_saved_spec:
        given = {name: getattr(desired.spec, name) for name in desired.given}
        check_boot_source(replace(VmSpec(name=desired.spec.name), **given))
    return EMPTY_BASE


def plan_create(state: ClusterState, desired: DesiredVm, draft: VmRecord, node_name: str) -> VmPlan:
    """Plan a new VM on the given node.

    :raises BlixardError: if the node cannot take it.
    """
    if reason := pools.access_blocker(state, [draft.spec.pool], node_name):
        raise BlixardError(Code.FAILED_PRECONDITION, reason, field="spec.pool")
    if not desired.clone_of:  # A clone may leave this node before it starts.
        placement.check_new_vm(state, draft, node_name)
    warnings = check_replication(state, node_name, draft.spec.protect.copies)
    warnings += ha_warnings(state, draft.spec, node_name)
    warnings += slow_exit_warnings(state, draft.spec, node_name)
    if draft.image:
        image = state.images[draft.image]
        check_image_available(state, image, node_name, "spec.image")
        if image.is_iso and not desired.clone_of:
            warnings += (
                f"image {image.key} is an ISO file: to install from it, create the VM without an "
                "image, with this file as its CD-ROM and with a disk size",
            )
    media = resolve_media(
        state,
        draft.spec,
        None,
        node=node_name,
        tenant=desired.tenant,
        may_move_volumes=desired.may_move_volumes,
    )
    spec = media.spec
    node = state.nodes[node_name]
    spec_checks.check_memory_fits(node, spec)
    platform.check_cpu_model(spec, node)
    if spec.ha is HaMode.RESTART and not desired.has_saved_spec:
        ha_checks.check_cluster(state, node_name)
    nics.check_nics(state, node, None, spec.nics)
    spec = replace(spec, nics=addresses.assign_addresses(state, node, None, spec.nics))
    platform_number, first_platform = platform.platform_for_new_vm(state, node)
    layout, layout_warnings = usable_layout(state, desired.layout)
    warnings += layout_warnings
    if not desired.has_saved_spec:
        static_addresses.check_no_network_config(spec)
        warnings += tuple(static_addresses.change_warnings(None, spec))
    if platform_number and layout and layout.platform:
        platform_number = layout.platform
    baseline = first_platform or state.platforms.get(platform_number or 0)
    platform.check_address_bits(state, spec, baseline, node)
    # The disk of a clone or a restored VM may no longer hold the image's system.
    if draft.image and not desired.clone_of and not desired.has_saved_spec:
        check_cpu_level(state.images[draft.image], spec, baseline, node)
        warnings += requirement_warnings(state.images[draft.image], spec)
    record = replace(
        draft,
        spec=spec,
        node=node_name,
        cdrom_sha256=media.cdrom_sha256 or UNSET,
        drivers_sha256=media.drivers_sha256,
        platform=platform_number,
        layout=layout,
        home=_home_node(desired),
        tenant=UNSET,  # The node that proposes the command sets the tenant.
    )
    if not desired.has_saved_spec:
        address_conflicts.check_new_addresses(state, record, None)
    elif draft.power is Power.RUNNING:
        address_conflicts.check_start(state, record)
    # A clone may leave this node, and a lack of room must not prevent a restore.
    is_exempt = desired.allow_unprotected or desired.clone_of or desired.has_saved_spec
    if spec.ha is HaMode.RESTART and not is_exempt:
        ha_checks.check_protectable(state, record)
    body = c.CreateVm(
        vm=record,
        volumes=media.new_volumes,
        platform=UNSET if first_platform is None else first_platform,
    )
    start = ("start",) if draft.power is Power.RUNNING else ()
    # The disks of a clone or a restored VM are copies, which their own plans describe.
    is_copy = desired.clone_of or desired.has_saved_spec
    return VmPlan(
        body=body,
        after=DeclaredVm(spec, draft.power, desired.user_data),
        actions=("create", *(() if is_copy else volume_actions(state, media)), *start),
        warnings=warnings,
    )


def _home_node(desired: DesiredVm) -> str | UnsetType:
    return UNSET if desired.home in {"", ANY_NODE} else desired.home


def _with_defaults(state: ClusterState, desired: DesiredVm, image: ImageRecord) -> VmSpec:
    """Return the requested spec with all defaults filled in."""
    filled = {
        field.name: field.default
        for field in FIELDS
        if field.name not in desired.given and field.default is not None
    }
    if image is EMPTY_BASE and "graphics" not in desired.given:
        filled["graphics"] = Graphics.VNC  # Few installers use the serial console.
    spec = hardware.apply_preset(replace(desired.spec, **filled), desired.given)
    spec = ha_checks.with_crash_restart(spec, desired.given)
    if "memory_mib" not in desired.given and not desired.clone_of and not desired.has_saved_spec:
        minimum = minimum_memory_mib(image)
        minimum = min(minimum, spec.max_memory_mib or minimum)
        spec = replace(spec, memory_mib=max(spec.memory_mib, minimum))
    disks = spec.disks if "disks" in desired.given else ()
    wanted = spec.nics or (() if "nics" in desired.given else (NicSpec(),))
    return replace(
        spec,
        image=image.key,
        hostname=spec.hostname or spec.name,
        disk_mib=-(-_disk_bytes(spec, image) // MIB),
        nics=nics.assign_macs(state, spec.name, wanted, ()),
        disks=disks,
        boot_order=spec.boot_order if "boot_order" in desired.given else (),
        hardware_revision=_hardware_revision(desired),
        isolation=spec.isolation if upgrade_is_finished(state) else Isolation.NONE,
        pool=stored_pool_name(spec.pool),
        placement=spec.placement.in_order() if "placement" in desired.given else PlacementSpec(),
        protect=spec.protect.complete() if "protect" in desired.given else Protect(),
    )


def _within_quota(state: ClusterState, desired: DesiredVm, spec: VmSpec) -> VmSpec:
    """Apply the tenant's quota. A saved spec keeps its settings as far as the quota allows."""
    tenant = desired.tenant or DEFAULT
    if desired.has_saved_spec:
        return vm_limits.within_maximums(state, tenant, spec)
    return vm_limits.with_defaults(state, tenant, spec, desired.given)


def _hardware_revision(desired: DesiredVm) -> int:
    """Return a new VM's hardware revision. A guest that has run before keeps its hardware."""
    if "hardware_revision" in desired.given or desired.has_saved_spec:
        return desired.spec.hardware_revision
    return NEWEST_REVISION


def _disk_bytes(spec: VmSpec, image: ImageRecord) -> int:
    """Return the root disk's size. The default is the image's size, rounded up to a sector."""
    if not spec.disk_mib:
        return -(-image.virtual_size_bytes // SECTOR_BYTES) * SECTOR_BYTES
    if spec.disk_mib * MIB < image.virtual_size_bytes:
        raise invalid(
            "spec.disk_mib",
            f"{spec.disk_mib} MiB is smaller than image {image.key}: use at least "
            f"{-(-image.virtual_size_bytes // MIB)} MiB",
        )
    return spec.disk_mib * MIB
