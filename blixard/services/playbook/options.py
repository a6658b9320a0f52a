"""Converts records to the options of the collection's modules, without default values. Pure."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

from msgspec import UNSET, Struct

from blixard.model.drill import DrillSchedule
from blixard.model.forward import LOOPBACK, Forward
from blixard.model.governing import Amounts, BackupAmounts, ExtraAmounts, QuotaRecord, VmLimits
from blixard.model.ha import HaMode, OnCrash
from blixard.model.hardware import NEWEST_REVISION
from blixard.model.image import ImageFormat, Placing
from blixard.model.offsite import EVERY_SECONDS_DEFAULT, OffsiteCopySpec
from blixard.model.placement import PlacementRules
from blixard.model.pool import PoolSpec
from blixard.model.replicated.records import ImageRecord, VmRecord
from blixard.model.schedule import BackupScheduleSpec
from blixard.model.security_group import SecurityRule
from blixard.model.standby import EVERY_SECONDS, Protect
from blixard.model.syntax.sizes import format_mib
from blixard.model.tenant import DEFAULT, SHARED
from blixard.model.vm import DiskSpec, Graphics, NicSpec
from blixard.model.vm_fields import FIELDS, Kind
from blixard.model.volume import MIB, VolumeRecord
from blixard.scheduler.vm.hardware import PRESETS
from blixard.scheduler.vm.image_requirements import minimum_memory_mib

Options = dict[str, Any]
_Format = Callable[[Any], object]


def size(mib: int) -> str:
    """Format a size exactly, as in ``2GiB``."""
    return format_mib(mib).replace(" ", "") if mib else "0"


def duration(seconds: int) -> str:
    """Format a duration exactly, as in ``6h``."""
    for unit, length in (("d", 86400), ("h", 3600), ("m", 60)):
        if seconds % length == 0:
            return f"{seconds // length}{unit}"
    return f"{seconds}s"


def _plain(value: Any) -> object:
    if isinstance(value, Struct):
        return spec_options(value)
    if isinstance(value, tuple):
        return [_plain(item) for item in value]
    if isinstance(value, dict):
        return dict(sorted(value.items()))
    return str(value) if isinstance(value, str) else value


def _sizes(sizes: Mapping[str, int]) -> Options:
    return {key: size(mib) for key, mib in sorted(sizes.items())}


def _lasting_selectors(selectors: tuple[str, ...]) -> list[str]:
    """Omit node names, which leave an image's `prefetch` as soon as the node has the image."""
    return [selector for selector in selectors if selector == "*" or "=" in selector]


_RENAMED: Mapping[tuple[type, str], tuple[str, _Format]] = {
    (Amounts, "memory_mib"): ("memory", size),
    (Amounts, "disk_mib"): ("disk", size),
    (BackupAmounts, "backup_mib"): ("backup_size", size),
    (ExtraAmounts, "image_mib"): ("image_size", size),
    (ExtraAmounts, "saved_memory_mib"): ("saved_memory", size),
    (VmLimits, "default_disk_limit_mib_per_second"): ("default_disk_rate_limit", "{}MiB/s".format),
    (VmLimits, "max_disk_limit_mib_per_second"): ("max_disk_rate_limit", "{}MiB/s".format),
    (VmLimits, "default_disk_limit_iops"): ("default_disk_iops_limit", _plain),
    (VmLimits, "max_disk_limit_iops"): ("max_disk_iops_limit", _plain),
    (VmLimits, "default_network_limit_mbit_per_second"): (
        "default_network_rate_limit",
        "{}Mbit/s".format,
    ),
    (VmLimits, "max_network_limit_mbit_per_second"): ("max_network_rate_limit", "{}Mbit/s".format),
    (BackupScheduleSpec, "all_vms"): ("all", _plain),
    (BackupScheduleSpec, "every_seconds"): ("every", duration),
    (OffsiteCopySpec, "every_seconds"): ("every", duration),
    (DiskSpec, "size_mib"): ("size", size),
    (DiskSpec, "limit_mib_per_second"): ("rate_limit", "{}MiB/s".format),
    (DiskSpec, "limit_iops"): ("iops_limit", _plain),
    (DrillSchedule, "every_seconds"): ("every", duration),
    (DrillSchedule, "timeout_seconds"): ("boot_timeout", duration),
    (PlacementRules, "memory_per_mille"): ("memory_overcommit", lambda value: value / 1000),
    (PlacementRules, "cpus_per_mille"): ("cpu_overcommit", lambda value: value / 1000),
    (PlacementRules, "host_memory_mib"): ("host_memory", size),
    (PlacementRules, "free_disk_per_mille"): ("free_disk", lambda value: value / 10),
    (PlacementRules, "enforced"): ("enforce", _plain),
    (PlacementRules, "balance_threshold_percent"): ("balance_threshold", _plain),
    (Placing, "pins"): ("pinned", _plain),
    (Placing, "prefetch"): ("prefetched", _lasting_selectors),
    (PoolSpec, "quotas_mib"): ("quotas", _sizes),
    (Protect, "every_seconds"): ("every", duration),
}
"""The option and format of a field. Every other field is exported as it is, under its own name."""

_FILLED_IN: Mapping[tuple[type, str], object] = {
    (BackupScheduleSpec, "time_zone"): "UTC",
    (OffsiteCopySpec, "every_seconds"): EVERY_SECONDS_DEFAULT,
    (Forward, "host_address"): LOOPBACK,
    (Protect, "every_seconds"): EVERY_SECONDS,
}
"""The values that the cluster stores for omitted options."""

_ALWAYS_WRITTEN = {(NicSpec, "network"), (SecurityRule, "protocol")}
"""Written even with the default value, because they say what an item of a list means."""

_KIND_FORMATS: Mapping[Kind, _Format] = {
    Kind.SIZE: size,
    Kind.DURATION: duration,
    Kind.BYTE_RATE: "{}MiB/s".format,
    Kind.BIT_RATE: "{}Mbit/s".format,
}
_VM_DEFAULTS = {
    field.name: field.empty if field.default is None else field.default for field in FIELDS
} | {"hardware_revision": NEWEST_REVISION}


def spec_options(spec: Struct) -> Options:
    """Return the options for the fields of a spec that differ from their defaults."""
    empty, options = type(spec)(), {}
    for name in spec.__struct_fields__:
        key, value = (type(spec), name), getattr(spec, name)
        if key in _ALWAYS_WRITTEN or value not in (getattr(empty, name), _FILLED_IN.get(key), ""):
            option, convert = _RENAMED.get(key, (name, _plain))
            options[option] = convert(value)
    return options


def identity(name: str, tenant: str) -> Options:
    """Return the options that name a resource of a tenant."""
    return {"name": name} if tenant == DEFAULT else {"name": name, "tenant": tenant}


def vm_options(vm: VmRecord, image: ImageRecord | None) -> Options:
    """Return the options for the fields in which a VM differs from a new VM, except secrets."""
    # A VM without interfaces needs an explicit empty list, so no value of `nics` is omitted.
    defaults = {**_VM_DEFAULTS, "hostname": vm.name, "nics": None, **PRESETS.get(vm.spec.os, {})}
    if image is not None:
        defaults["disk_mib"] = -(-image.virtual_size_bytes // MIB)
        if minimum_memory_mib(image):
            defaults["memory_mib"] = None  # The image can raise the default, so state the size.
    if not vm.image:
        defaults["graphics"] = Graphics.VNC
    if vm.spec.ha is HaMode.RESTART:
        defaults["on_crash"] = OnCrash.RESTART
    return {
        field.option_name: _KIND_FORMATS.get(field.kind, _plain)(value)
        for field in FIELDS
        if not field.secret and (value := getattr(vm.spec, field.name)) != defaults[field.name]
    }


def foreign_images(vm: VmRecord, images: Mapping[str, ImageRecord]) -> Options:
    """Return the options that refer to other tenants' images, with the names of those tenants."""
    return {
        field.option_name: f"{image.owner}/{image.key}"
        for field in FIELDS
        if field.kind is Kind.IMAGE
        and (image := images.get(getattr(vm.spec, field.name))) is not None
        and image.owner not in {vm.owner, SHARED}
    }


def image_options(image: ImageRecord) -> Options:
    """Return the options of an image, without its source."""
    options = identity(image.name, image.owner)
    options |= {"version": image.version, "sha256": image.made_of.sha256 or image.sha256}
    if image.format is ImageFormat.RAW and not image.made_of.form:
        options["format"] = "raw"  # Detection would unpack a disk that looks like an archive.
    if image.metadata:
        options["metadata"] = _plain(image.metadata)
    return options | spec_options(image.placed)


def volume_options(volume: VolumeRecord) -> Options:
    """Return the options of a volume."""
    options = identity(volume.name, volume.owner) | {"size": size(volume.size_mib)}
    if volume.pool:
        options["pool"] = volume.pool
    if volume.deletion_protection:
        options["deletion_protection"] = True
    return options


def quota_options(quota: QuotaRecord) -> Options:
    """Return the options of a quota."""
    limits = spec_options(quota.limits)
    if quota.backup_limits is not UNSET:
        limits |= spec_options(quota.backup_limits)
    if quota.extra_limits is not UNSET:
        limits |= spec_options(quota.extra_limits)
    if quota.vm_limits is not UNSET:
        limits |= spec_options(quota.vm_limits)
    # A quota without limits exempts its tenant from the default quota, and a task without any limit
    # would not create it.
    return {"tenant": quota.tenant, **(limits or {"vms": 0})}
