"""Rules that track which changes of a VM take effect only at a start of its guest."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from blixard.model.replicated.former_settings import (
    OWN_MACHINE_TYPE,
    FirstStaticAddress,
    FormerSettings,
)
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import VmSpec
from blixard.model.vm_fields import Change, Field, change_of, redefines
from blixard.state.cluster import ClusterState
from blixard.state.replay_levels import RELEASE_0_20_LEVEL
from blixard.state.vm.machine_layout import has_own_machine_type

_HISTORY_MAX = 40
"""Enough for the guest and all snapshots. An older guest needs a restart for unknown fields."""


def with_updated_revisions(old: VmRecord, new: VmRecord, fields: Sequence[Field]) -> VmRecord:
    """Return `new` with its revisions updated for the spec `fields` that changed."""
    if not any(redefines(field, old.spec, new.spec) for field in fields):
        return new
    reboot = any(change_of(field, old.spec, new.spec) is Change.REBOOT for field in fields)
    return replace(
        new,
        config_revision=old.config_revision + 1,
        reboot_revision=UNSET if reboot else old.needs_boot_of,
    )


def with_platform(
    state: ClusterState, old: VmRecord, new: VmRecord, number: int | UnsetType
) -> VmRecord:
    """Return `new` with CPU baseline `number` (0 for none), which applies at the next start."""
    platform = number or UNSET
    if number is UNSET or (platform == old.platform and not has_own_machine_type(state, old)):
        return new
    if new.layout:
        new = replace(new, layout=replace(new.layout, machine="", platform=number))
    revision = old.config_revision + 1
    return replace(new, platform=platform, config_revision=revision, reboot_revision=UNSET)


def track(state: ClusterState, level: int, old: VmRecord, new: VmRecord) -> VmRecord:
    """Return `new`, whose revisions are updated, with the settings that the change replaces."""
    if level < RELEASE_0_20_LEVEL or new.config_revision == old.config_revision:
        return new
    new = replace(new, first_static_address=_first_static_address(old, new))
    if new.needs_boot_of == old.needs_boot_of:
        return new
    is_own = has_own_machine_type(state, old) and not has_own_machine_type(state, new)
    entry = FormerSettings(
        since=old.needs_boot_of,
        until=new.needs_boot_of,
        spec=replace(old.spec, description="", labels={}, user_data=""),
        platform=OWN_MACHINE_TYPE if is_own else old.platform or 0,
    )
    history = _needed_entries(old, (*(old.former_settings or ()), entry))
    return replace(new, former_settings=history[-_HISTORY_MAX:] or UNSET)


def predict(
    state: ClusterState,
    vm: VmRecord,
    spec: VmSpec,
    fields: Sequence[Field],
    platform: int | UnsetType,
) -> VmRecord:
    """Return the VM with the pending restart that it has after a change."""
    changed = with_updated_revisions(vm, replace(vm, spec=spec), fields)
    return track(state, state.level, vm, with_platform(state, vm, changed, platform))


def _needed_entries(vm: VmRecord, history: Sequence[FormerSettings]) -> tuple[FormerSettings, ...]:
    """Drop and merge the entries with which neither the guest nor a snapshot has started."""
    if vm.report.saved or not vm.settled:  # The node has yet to report the guest's revision.
        return tuple(history)
    boots = {vm.report.boot_revision, *(each.boot_revision for each in vm.kept_snapshots)} - {0}
    kept: list[FormerSettings] = []
    for entry in history:
        is_used = any(entry.since <= boot < entry.until for boot in boots)
        if kept and kept[-1].until == entry.since and not is_used:
            kept[-1] = replace(kept[-1].with_later_volumes(entry.spec), until=entry.until)
        elif any(boot < entry.until for boot in boots):
            kept.append(entry)
    return tuple(kept)


def _first_static_address(old: VmRecord, new: VmRecord) -> FirstStaticAddress | UnsetType:
    if not new.spec.static_ips:
        return UNSET
    # A guest that gets its first seed has a first boot, which applies the address.
    has_had_seed = old.spec.has_seed(has_user_data=bool(old.user_data_fingerprint))
    if old.has_booted and has_had_seed and not old.spec.static_ips:
        return FirstStaticAddress(new.config_revision)
    return old.first_static_address


def with_start_counted(old: VmRecord, new: VmRecord) -> VmRecord:
    """Return the reported VM `new` with a start counted towards its first static address."""
    first = old.first_static_address
    was_off = not (old.report.boot_revision or old.report.saved)
    if first is UNSET or not was_off or new.report.boot_revision < first.config_revision:
        return new
    left = first.starts_left - 1
    return replace(new, first_static_address=replace(first, starts_left=left) if left else UNSET)
