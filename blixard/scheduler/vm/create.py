"""Plans the creation of a VM on a node. Pure."""

from __future__ import annotations

from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from blixard.model import command as c
from blixard.model.errors import BlixardError, Code, invalid
from blixard.model.placement import ANY_NODE, PlacementSpec
from blixard.model.record import ImageRecord, VmRecord
from blixard.model.standby import Protect
from blixard.model.tenant import stored
from blixard.model.vm import DesiredState, NicSpec, Power, VmSpec
from blixard.model.vm_fields import FIELDS
from blixard.model.volume import MIB
from blixard.scheduler.placement import filters as placement
from blixard.scheduler.placement import platform
from blixard.scheduler.vm import addresses, hardware, nics, spec_checks
from blixard.scheduler.vm.disks import check_at_hand, find_image, media
from blixard.scheduler.vm.update import Declared, Plan, Wish
from blixard.state.cluster import ClusterState

SECTOR = 512


def outlined(state: ClusterState, wish: Wish) -> VmRecord:
    """Return the node-independent record of a new VM, with its tenant but no node.

    :raises BlixardError: for errors that would apply on every node.
    """
    if wish.state is DesiredState.PAUSED:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"VM {wish.spec.name} does not exist yet: only a running VM can be paused",
            field="state",
        )
    image = find_image(state, wish.spec.image, "spec.image", wish.tenant)
    spec = _complete(state, wish, image)
    spec_checks.check_known_to_all(state, spec)
    spec_checks.check_limits(spec, wish.given)
    hardware.check(spec)
    power = Power.STOPPED
    if wish.state in {DesiredState.STARTED, DesiredState.RESTARTED}:
        power = Power.RUNNING
    return VmRecord(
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
        tenant=stored(wish.tenant),
    )


def create(state: ClusterState, wish: Wish, outline: VmRecord, node_name: str) -> Plan:
    """Plan a new VM on the given node. :raises BlixardError: if the node cannot take it."""
    warnings = placement.check_new(state, outline, node_name, clone=bool(wish.clone_of))
    image = state.images[outline.image]
    check_at_hand(state, image, node_name, "spec.image")
    tied = media(state, outline.spec, None, node=node_name, tenant=wish.tenant)
    spec = tied.spec
    node = state.nodes[node_name]
    spec_checks.check_fits(node, spec)
    nics.check(state, node, None, spec.nics)
    spec = replace(spec, nics=addresses.complete(state, node, None, spec.nics))
    number, first = platform.for_new_vm(state, node)
    record = replace(
        outline,
        spec=spec,
        node=node_name,
        cdrom_sha256=tied.cdrom_sha256 or UNSET,
        drivers_sha256=tied.drivers_sha256,
        platform=number,
        home=_home(state, wish),
        tenant=UNSET,  # the proposer sets the tenant
    )
    body = c.CreateVm(vm=record, volumes=tied.fresh, platform=UNSET if first is None else first)
    return Plan(
        body=body,
        after=Declared(spec, outline.power, wish.user_data),
        actions=("create", "start") if outline.power is Power.RUNNING else ("create",),
        warnings=warnings,
    )


def _home(state: ClusterState, wish: Wish) -> str | UnsetType:
    known = state.level >= c.PLACEMENT_LEVEL and wish.home != ANY_NODE
    return wish.home or UNSET if known else UNSET


def _complete(state: ClusterState, wish: Wish, image: ImageRecord) -> VmSpec:
    """Return the requested spec with all defaults filled in."""
    filled = {
        field.name: field.default
        for field in FIELDS
        if field.name not in wish.given and field.default is not None
    }
    spec = hardware.preset(replace(wish.spec, **filled), wish.given)
    disks = spec.disks if "disks" in wish.given else ()
    wanted = spec.nics or (() if "nics" in wish.given else (NicSpec(),))
    return replace(
        spec,
        image=image.key,
        hostname=spec.hostname or spec.name,
        disk_mib=-(-_disk_bytes(spec, image) // MIB),
        nics=nics.complete(state, spec.name, wanted, ()),
        disks=disks,
        placement=spec.placement.in_order() if "placement" in wish.given else PlacementSpec(),
        protect=spec.protect.complete() if "protect" in wish.given else Protect(),
    )


def _disk_bytes(spec: VmSpec, image: ImageRecord) -> int:
    """Return the root disk's size; an image that ends in mid-sector is rounded up."""
    if not spec.disk_mib:
        return -(-image.virtual_size_bytes // SECTOR) * SECTOR
    if spec.disk_mib * MIB < image.virtual_size_bytes:
        raise invalid(
            "spec.disk_mib",
            f"{spec.disk_mib} MiB is smaller than image {image.key}: use at least "
            f"{-(-image.virtual_size_bytes // MIB)} MiB",
        )
    return spec.disk_mib * MIB
