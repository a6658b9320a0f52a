"""Lists the old and new values of the settings that a command has changed, for the audit log.

Only settings that the API shows are compared. Keys, passwords and webhook URLs are stored outside
the specs, and a VM's secret fields appear without their values.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from typing import Any

import msgspec

from blixard.model.audit import FieldChange
from blixard.model.vm_fields import BY_NAME
from blixard.state.cluster import ClusterState

VALUE_CHARACTERS_MAX = 500
HIDDEN = "(hidden)"

_Table = Callable[[ClusterState], Mapping[str, Any]]
_SEALED = "sealed_"
_SPEC = ("spec",)
_SETTINGS: Mapping[str, tuple[_Table, tuple[str, ...]]] = {
    "volume": (lambda state: state.volumes, ("size_mib", "pool", "deletion_protection")),
    "quota": (lambda state: state.quotas, ("limits", "backup_limits", "extra_limits", "vm_limits")),
    "policy": (lambda state: state.policies, ("text",)),
    "schedule": (lambda state: state.schedules, _SPEC),
    "offsite-copy": (lambda state: state.offsite_copies, _SPEC),
    "pool": (lambda state: state.pools, _SPEC),
    "network": (lambda state: state.networks, _SPEC),
    "security-group": (lambda state: state.security_groups, _SPEC),
    "device-class": (lambda state: state.device_classes, _SPEC),
    "notification-target": (lambda state: state.notifications.targets, ("spec", "destination")),
}
"""The table of each kind of resource, and the attributes of its records that are settings."""
_CLUSTER_SETTINGS = {
    "cluster/placement": ("placement_rules",),
    "cluster/images": ("image_rules",),
    "cluster/ha": ("ha_disarmed",),
    "cluster/retention": ("vm_retention_seconds",),
}


def changed_values(
    before: ClusterState, after: ClusterState, resource: str
) -> tuple[FieldChange, ...]:
    """Return the changed settings of a resource. A creation and a deletion have none."""
    kind, _, name = resource.partition("/")
    old: object
    new: object
    attributes: tuple[str, ...]
    if resource in _CLUSTER_SETTINGS:
        old, new, attributes = before, after, _CLUSTER_SETTINGS[resource]
    elif kind == "vm" and (vm := before.vm(name)):
        old, new, attributes = vm, after.vms.get(vm.uuid), ("spec", "sealed_user_data", "power")
    elif kind in _SETTINGS:
        table, attributes = _SETTINGS[kind]
        old, new = table(before).get(name), table(after).get(name)
    else:
        return ()
    if old is None or new is None:
        return ()
    return tuple(
        FieldChange(field.removeprefix(_SEALED), HIDDEN, HIDDEN)
        if kind == "vm" and _is_secret(field.removeprefix(_SEALED))
        else FieldChange(field, _as_text(old_value), _as_text(new_value))
        for attribute in attributes
        for field, old_value, new_value in _differences(
            attribute, getattr(old, attribute), getattr(new, attribute)
        )
    )


def _differences(name: str, old: object, new: object) -> Iterator[tuple[str, object, object]]:
    """Yield a changed value, or the changed fields of a struct, which may be UNSET on one side."""
    if old == new:
        return
    struct = old if isinstance(old, msgspec.Struct) else new
    if name.startswith(_SEALED) or not isinstance(struct, msgspec.Struct):
        yield name, old, new
        return
    old, new = old or type(struct)(), new or type(struct)()
    for field in struct.__struct_fields__:
        if getattr(old, field) != getattr(new, field):
            yield field, getattr(old, field), getattr(new, field)


def _is_secret(field: str) -> bool:
    # A network-config can contain the keys of Wi-Fi networks and tunnels.
    return field == "network_config" or (field in BY_NAME and BY_NAME[field].secret)


def _as_text(value: object) -> str:
    if value is msgspec.UNSET:
        return ""
    text = value if isinstance(value, str) else msgspec.json.encode(value, order="sorted").decode()
    is_long = len(text) > VALUE_CHARACTERS_MAX
    return text[: VALUE_CHARACTERS_MAX - 1] + "…" if is_long else str(text)
