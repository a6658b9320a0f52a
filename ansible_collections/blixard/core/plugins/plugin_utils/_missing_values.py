# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

"""Refuses or reports options without a value, if omitting the option permits, exposes or selects more.

Ansible passes an omitted option and a null option to a module in the same way. Only an action plugin can distinguish
an intended omission from a variable that has no value.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any, NamedTuple

from ansible_collections.blixard.core.plugins.module_utils import _argspec
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError
from ansible_collections.blixard.core.plugins.module_utils._security_groups import RULE_LISTS, is_returned_rule
from ansible_collections.blixard.core.plugins.plugin_utils._deletions import is_deletion, state_of


class Widening(NamedTuple):
    """What happens without an option. With `is_refused`, null fails the task. Otherwise null causes a warning."""

    effect: str
    is_refused: bool


def _refuse(effect: str, *options: str) -> dict[str, Widening]:
    return dict.fromkeys(options, Widening(effect, True))


def _warn(effect: str, *options: str) -> dict[str, Widening]:
    return dict.fromkeys(options, Widening(effect, False))


def _filters(*options: str) -> dict[str, Widening]:
    return _warn("the result is not filtered by this option", *options)


def _below(parent: str, options: Mapping[str, Widening]) -> dict[str, Widening]:
    return {f"{parent}.{name}": widening for name, widening in options.items()}


_TENANT = _warn("the task is not restricted to a tenant", "tenant")
_ANY_NODE = _warn("the cluster may choose any node", "node")
_SOURCE_NETWORKS = _warn("the new VM may join the networks of the original", "networks")
_OVERWRITES = _warn("an existing file is overwritten", "force")
_VM = {
    **_TENANT,
    **_refuse("the traffic of a new VM is not filtered", "security_groups"),
    **_warn("a new VM has no such limit", "disk_rate_limit", "disk_iops_limit", "network_rate_limit"),
    **_warn("a new VM gets the default of its tenant", "cpu_weight", "cpu_limit"),
    **_warn("a new VM has no placement rules", "placement"),
    **_below("placement", _warn("the VM has no such rule", "apart", "together", "node_labels")),
    **_warn("the interface is on the network user, which allows outgoing connections", "nics.network"),
    **_warn("a VM without replicas gets only one", "protect.copies"),
    **_refuse("the labels that the task does not list are removed", "purge_labels"),
    **_warn("the guest may write to the volume", "disks.read_only"),
    **_warn("the volume has no limit of its own", "disks.rate_limit", "disks.iops_limit"),
    **_warn("a new VM can be deleted", "deletion_protection"),
}
_RULE = {
    **_refuse("the rule allows all protocols", "protocol"),
    **_refuse("the rule allows all ports", "ports"),
    **_refuse("the rule is not restricted to an address", "address"),
    **_refuse("the rule is not restricted to the VMs with a label", "label"),
    **_refuse("the rule is not restricted to the VMs in a group", "group"),
}
_REMOVED_RULE = _refuse("another rule is removed", *_RULE)

WIDENING_OPTIONS: dict[str, dict[str, Widening]] = {
    "AUDIT_INFO": _filters("since", "until", "vm", "who", "tenant", "method", "result"),
    "BACKUP": {
        **_TENANT,
        **_SOURCE_NETWORKS,
        **_warn("the task is not restricted to one VM", "name"),
        **_warn("a restore uses the newest backup, and a verification reads all backups", "backup"),
        **_warn("a restore targets the original VM", "new_name"),
        **_warn("a restored VM has the labels of the original, which rules may select", "new_labels", "drop_labels"),
        **_warn("a restored VM has the user data of the original", "without_user_data"),
        **_warn("a restore in place also replaces the volumes", "keep_volumes"),
    },
    "BACKUP_INFO": _filters("name", "tenant"),
    "BACKUP_SCHEDULE": {
        **_TENANT,
        **_warn("a new schedule keeps all backups", "keep"),
        **_below("keep", _warn("the task does not set this rule", "last", "daily", "weekly", "monthly", "yearly")),
    },
    "BMC": _warn("all CAs of the system are trusted", "ca_certificate"),
    "CLUSTER_BACKUP": _OVERWRITES,
    "DELETED_VM": {
        **_TENANT,
        **_refuse("the task acts on any deleted VM that has the name", "uuid"),
        **_warn("an undeleted VM joins its former networks", "without_nics"),
    },
    "DELETED_VM_INFO": _filters("name", "node", "tenant"),
    "DEVICE_CLASS": {
        **_refuse("a new class includes all devices that have its IDs", "addresses", "serials"),
        **_warn("a new class admits the tenant default", "tenants"),
    },
    "DEVICE_INFO": _filters("node"),
    "DOMAIN_INFO": _filters("name"),
    "IMAGE": {**_TENANT, **_warn("the content is not verified against this checksum", "sha256", "checksum")},
    "IMAGE_EXPORT": _OVERWRITES,
    "IMAGE_INFO": _filters("name", "version"),
    "MAINTENANCE_LOCK": _refuse("the quorum is not checked for any further node", "nodes", "keep_nodes"),
    "NETWORK": {
        **_refuse("a new network is open to all tenants", "tenant"),
        **_refuse("a new network on a bridge reaches the untagged network of the hosts", "vlan"),
        **_refuse("the gateway of a new network denies no further address", "gateway_deny"),
        **_warn("an existing network keeps its outbound access", "gateway", "gateway_allow"),
        **_warn("a new network is offered on all nodes", "nodes"),
    },
    "NETWORK_INFO": _filters("name", "node"),
    "NODE": _warn("an operator's cordon is lifted or replaced", "keep_other_cordon"),
    "NODE_HEALTH_INFO": _refuse("nothing is compared", "baseline"),
    "NODE_INFO": _filters("name"),
    "NOTIFICATION_TARGET": _warn("all CAs of the system are trusted", "ca_certificate"),
    "OFFSITE_COPY": {
        **_warn("a new copy keeps all backups", "keep"),
        **_below("keep", _warn("the task does not set this rule", "last", "daily", "weekly", "monthly", "yearly")),
        **_warn("a new copy has no rate limit", "rate_mib"),
        **_refuse("a new copy locks no backups", "lock_days"),
    },
    "OPERATION_INFO": _filters("id", "vm", "node"),
    "POLICY_INFO": _filters("name"),
    "POOL": {
        **_refuse("a new pool is open to all tenants", "tenant"),
        **_warn("a new pool is offered on all nodes", "nodes"),
        **_warn("a new pool has no quotas", "quotas"),
    },
    "POOL_IMPORT": _warn("the VMs are connected to their former networks", "without_nics"),
    "POOL_INFO": _filters("name"),
    "QUOTA": _warn(
        "this limit is not set",
        *("vms", "vcpus", "memory", "disk", "images", "backups", "backup_size"),
        *("image_size", "saved_memory", "devices"),
        *("default_cpu_weight", "max_cpu_weight", "default_cpu_limit", "max_cpu_limit"),
        *("default_disk_rate_limit", "max_disk_rate_limit", "default_disk_iops_limit", "max_disk_iops_limit"),
        *("default_network_rate_limit", "max_network_rate_limit", "dedicated_cpus"),
    ),
    "QUOTA_INFO": _filters("tenant"),
    "SECURITY_GROUP": {
        **_TENANT,
        **_warn("an existing group keeps all its ingress rules", "ingress"),
        **_warn("an existing group keeps all its allowed addresses", "allowed_addresses"),
        **_refuse("a new group allows all outgoing connections", "egress"),
        **_below("ingress", _RULE),
        **_below("egress", _RULE),
        **_refuse("unlisted entries are removed", "purge_ingress", "purge_egress", "purge_allowed_addresses"),
        **_warn("no entry is removed", "remove_ingress", "remove_egress", "remove_allowed_addresses"),
        **_below("remove_ingress", _REMOVED_RULE),
        **_below("remove_egress", _REMOVED_RULE),
    },
    "SECURITY_GROUP_INFO": _filters("name", "tenant"),
    "SUPPORT": _OVERWRITES,
    "TOKEN": {
        **_refuse("a new token can access all tenants of the caller", "tenants"),
        **_refuse("a new token never expires", "ttl"),
    },
    "TOKEN_INFO": _filters("name"),
    "UNUSED_DATA": {
        **_warn("the data keeps its former tenant", "tenant"),
        **_warn("the VM is connected to its former networks", "without_nics"),
    },
    "VM": _VM,
    "VM_ADOPT": {**_TENANT, **_SOURCE_NETWORKS},
    "VM_COPY": {**_OVERWRITES, **_warn("a new file gets the default permissions", "mode")},
    "VM_EXEC": _warn("the program runs without this condition", "creates", "removes"),
    "VM_EXPORT": _OVERWRITES,
    "VM_IMPORT": {**_TENANT, **_SOURCE_NETWORKS},
    "VM_INFO": _filters("name", "node", "labels", "tenant"),
    "VM_MIGRATE": {**_ANY_NODE, **_warn("the task does not limit the bandwidth", "limit")},
    "VM_RECOVER": {**_ANY_NODE, **_refuse("the VM fails over to a replica", "old_disk")},
    "VM_RECREATE_DISK": _refuse("a lost root disk is replaced with a blank disk", "volume", "firmware_state"),
    "VM_SNAPSHOT": {
        **_refuse("the rules may delete any snapshot of the VM", "keep.prefix"),
        **_refuse("a snapshot of any age is used", "max_age"),
        **_warn("only the other rule keeps snapshots", "keep.last", "keep.within"),
    },
    "VMS": {
        **_warn("the VMs get no common tenant or security groups", "defaults"),
        **_below("defaults", _VM),
        **_below("vms", _VM),
        **_refuse("purge spares no unlisted VM", "purge_except"),
    },
    "VOLUME": {**_TENANT, **_ANY_NODE, **_warn("a new volume can be deleted", "deletion_protection")},
    "VOLUME_INFO": _filters("name", "node", "vm", "tenant"),
}
"""Name of an argument spec -> path of an option -> what happens without the option."""

_ABSENT_SCOPE = ("tenant", "tenants", "name")
"""The widening options that have an effect with the state absent."""
_DELETION_SCOPE = (*_ABSENT_SCOPE, "defaults", "uuid", "backup", "new_name", "keep_volumes", "volume", "old_disk")
"""The widening options that determine what a deletion destroys."""
_REMEDY = "Set a value, or use omit if this is intended"


def check_missing_values(spec: Mapping, args: Mapping) -> list[str]:
    """Return a warning for each widening option that is null or empty. `spec` is a constant of `_argspec`.

    An empty string is documented as a way to omit an option, so it is refused only if more could be deleted.

    :raises ApiError: if null would grant access, a deletion depends on a missing value, or a rule has no fields.
    """
    table = next((table for name, table in WIDENING_OPTIONS.items() if getattr(_argspec, name) is spec), {})
    return list(_check(table, _with_defaults(args), is_deletion(spec, args)))


def filter_warnings(options: Mapping, filters: Iterable[str]) -> list[str]:
    """Return a warning for each of the given filters of a lookup or an inventory source that has no value."""
    missing = [name for name in sorted(filters) if _is_missing(options.get(name))]
    return [f"blixard: {name} has no value, so the result is not filtered by this option" for name in missing]


def check_connection(args: Mapping, environment: Mapping, falls_back: Callable[[str], bool], deletes: bool) -> list[str]:
    """Return a warning for each connection option without a value that selects another cluster or identity.

    :param environment: the task's `environment`, whose variables stand in for omitted options.
    :param falls_back: returns whether an option gets its value from an environment variable.
    :raises ApiError: if the task would delete data through such a value, or run without the token that it sets.
    """
    # Ansible reads the environment variable only for an omitted option, and only an empty string is omitted.
    token = args.get("token", "omitted")
    if (token is None or not str(token).strip()) and not (token == "" and falls_back("token")):
        message = f"has no value. Without a token, a task on a Unix socket or over SSH runs as an admin. {_REMEDY}"
        raise ApiError("invalid_argument", message, field="token")
    warnings = []
    for option, variable in _argspec.CONNECTION_ENV.items():
        source, key = (args, option) if option in args else (environment, variable)
        if option == "caller" or key not in source or not _is_missing(source[key]):
            continue
        field = option if source is args else f"environment.{variable}"
        if falls_back(option):
            if deletes and option != "ca_file":
                message = f"has no value, and a task that deletes data does not fall back to {variable}. {_REMEDY}"
                raise ApiError("invalid_argument", message, field=field)
            warnings.append(f"{field}: has no value, so the task uses {variable} from the environment. {_REMEDY}")
        elif option == "endpoint":
            warnings.append(f"{field}: has no value, so the task uses {_argspec.DEFAULT_ENDPOINT}. {_REMEDY}")
    return warnings


def _check(
    table: Mapping[str, Widening], args: Mapping, deletes: bool, parent_path: str = "", parent_field: str = ""
) -> Iterator[str]:
    is_absent = state_of(args) == "absent"
    for name, value in args.items():
        path, field = f"{parent_path}{name}", f"{parent_field}{name}"
        limits_deletion = deletes and (name in _DELETION_SCOPE or parent_path == "keep.")
        if is_absent and name not in _ABSENT_SCOPE:
            continue
        if path in table and (_is_missing(value) or (name == "tenants" and value == [])):
            effect, is_refused = _TENANT["tenant"] if is_absent and name != "name" else table[path]
            message = f"has no value. Without this option, {effect}. {_REMEDY}"
            if limits_deletion or name.startswith("purge_") or (is_refused and value is None):
                raise ApiError("invalid_argument", message, field=field)
            yield f"{field}: {message}"
        for child_field, child in _children(field, value):
            if path in RULE_LISTS and set(child) <= {"description"}:
                message = "an empty rule would allow everything. Write protocol: any if this is intended"
                raise ApiError("invalid_argument", message, field=child_field)
            if path in RULE_LISTS and is_returned_rule(child):
                child = {key: item for key, item in child.items() if item != ""}
            yield from _check(table, child, deletes, f"{path}.", f"{child_field}.")


def _children(field: str, value: Any) -> list[tuple[str, Mapping]]:
    if isinstance(value, (list, tuple)):
        return [(f"{field}[{index}]", item) for index, item in enumerate(value) if isinstance(item, Mapping)]
    return [(field, value)] if isinstance(value, Mapping) else []


def _with_defaults(args: Mapping) -> Mapping:
    """Return the arguments of blixard_vms, with each VM's missing values taken from `defaults`."""
    defaults, vms = args.get("defaults"), args.get("vms")
    if not isinstance(defaults, Mapping) or not isinstance(vms, (list, tuple)):
        return args
    usable = {name: value for name, value in defaults.items() if not _is_missing(value)}

    def inherit(vm: Mapping) -> dict:
        if state_of(defaults) == "absent" and "state" in vm and _is_missing(vm["state"]):
            message = f"has no value for {vm.get('name')}, which the default state would delete. {_REMEDY}"
            raise ApiError("invalid_argument", message, field="vms.state")
        return {**vm, **{name: value for name, value in usable.items() if _is_missing(vm.get(name))}}

    return dict(args, vms=[inherit(vm) if isinstance(vm, Mapping) else vm for vm in vms])


def _is_missing(value: Any) -> bool:
    return value is None or value == ""
