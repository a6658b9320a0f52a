"""Carries the requests since a recovery over to a record that the catch-up adopts.

A request was validated and authorized against the outdated record. A request that may not hold for
the adopted record is dropped, and the recovery plan lists that request.
"""

from __future__ import annotations

from collections.abc import Set

from msgspec.structs import replace

from blixard.model.replicated.catch_up import RecordOrigin
from blixard.model.replicated.records import VmRecord
from blixard.model.vm_fields import differing
from blixard.model.volume import VolumeRecord
from blixard.state.cluster import ClusterState
from blixard.state.recovery.progress import with_origin
from blixard.state.vm import live_changes, restarts
from blixard.state.vm.noted_requests import DELETION, LABEL_PREFIX, differences, volume_differences

_INDEPENDENT = frozenset(
    {
        *("name", "description", "deletion_protection", "placement", "image_streaming"),
        *("autostart", "autostart_order", "autostart_delay_seconds", "quiesce_backups"),
        *("disk_limit_mib_per_second", "disk_limit_iops", "cpu_weight", "cpu_limit"),
    }
)
"""The settings whose values are valid with any other settings."""
_INTERDEPENDENT = frozenset(
    {
        *("vcpus", "memory_mib", "max_vcpus", "max_memory_mib", "boot_order", "dedicated_cpus"),
        *("protect", "quiesce_replicas", "ha", "max_loss_seconds", "on_crash"),
        *("security_groups", "network_limit_mbit_per_second"),
        *("isolation", "allow_host_loopback", "allow_duplicate_addresses"),
    }
)
"""The settings that are known to be valid only with the rest of the outdated record."""


def to_vm(state: ClusterState, vm: VmRecord) -> tuple[ClusterState, VmRecord]:
    """Return the described VM with the noted requests, and the state with the dropped requests."""
    origin, current = state.record_origins.get(vm.uuid), state.vms.get(vm.uuid)
    if origin is None or not origin.requests:
        return state, vm
    requests = set(origin.requests)
    if current is None:
        return _with_dropped(state, vm.uuid, origin, requests), vm
    if current.owner == vm.owner:
        vm = _with_settings(state, current, vm, requests)
    dropped = requests.intersection(differences(current, vm))
    if DELETION in requests and current.deleting:
        is_busy = vm.moving or vm.restoring or vm.recovering or vm.clone_of or vm.live_copy
        if is_busy or vm.spec.deletion_protection or _identity(current) != _identity(vm):
            dropped.add(DELETION)
        else:
            vm = replace(
                vm,
                deleting=True,
                retention_seconds=current.retention_seconds,
                stop_force=current.stop_force,
                stop_timeout_seconds=current.stop_timeout_seconds,
            )
    return _with_dropped(state, vm.uuid, origin, dropped), vm


def to_volume(
    state: ClusterState, current: VolumeRecord | None, volume: VolumeRecord
) -> tuple[ClusterState, VolumeRecord]:
    """Like `to_vm`. A deletion is dropped, because a VM may have attached the volume."""
    origin = state.record_origins.get(volume.uuid)
    if origin is None or not origin.requests:
        return state, volume
    dropped = set(origin.requests)
    if current is not None:
        if "deletion_protection" in dropped and current.owner == volume.owner:
            volume = replace(volume, deletion_protection=current.deletion_protection)
        dropped &= {DELETION, *volume_differences(current, volume)}
    return _with_dropped(state, volume.uuid, origin, dropped), volume


def _with_settings(
    state: ClusterState, current: VmRecord, vm: VmRecord, requests: Set[str]
) -> VmRecord:
    different = set(differences(current, vm))
    labels = {name for name in different if name.startswith(LABEL_PREFIX)}
    names = requests & (_INDEPENDENT | _INTERDEPENDENT)
    if current.node != vm.node or vm.moving or different - labels - _INDEPENDENT - names:
        names &= _INDEPENDENT
    spec = replace(
        vm.spec,
        labels={
            key: value
            for record in (vm, current)
            for key, value in record.spec.labels.items()
            if (LABEL_PREFIX + key in requests) == (record is current)
        },
        **{name: getattr(current.spec, name) for name in names},
    )
    fields = [field for field in differing(vm.spec, spec) if field.name != "name"]
    changed = restarts.with_updated_revisions(vm, replace(vm, name=spec.name, spec=spec), fields)
    return live_changes.track(vm, restarts.track(state, state.level, vm, changed), fields)


def _identity(vm: VmRecord) -> tuple[object, ...]:
    """Return what a caller has relied on to choose the VM, or to conclude that its disk is lost."""
    return vm.name, vm.owner, vm.node, vm.location.pool


def _with_dropped(
    state: ClusterState, uuid: str, origin: RecordOrigin, dropped: Set[str]
) -> ClusterState:
    origin = replace(
        origin,
        requests=tuple(name for name in origin.requests if name not in dropped),
        dropped_requests=tuple(sorted({*origin.dropped_requests, *dropped})),
    )
    return with_origin(state, uuid, origin)
