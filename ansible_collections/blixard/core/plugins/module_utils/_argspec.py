# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Argument specs, shared by each module and the action plugin of the same name.

The options come from each module's DOCUMENTATION, through scripts/write-generated. This file adds what the
documentation cannot express: no_log, environment fallbacks, rules that involve several options, and the options
that blixard_vms takes from blixard_vm.
"""

from __future__ import annotations

import os

from ansible.module_utils.errors import AnsibleFallbackNotFound
from ansible_collections.blixard.core.plugins.module_utils._documented_options import CONNECTION, MODULES
from ansible_collections.blixard.core.plugins.module_utils._vm_fields import SECRETS

DEFAULT_ENDPOINT = CONNECTION["endpoint"]["default"][0]

CONNECTION_ENV = {
    "endpoint": "BLIXARD_ENDPOINT",
    "token": "BLIXARD_TOKEN",
    "ca_file": "BLIXARD_CA_FILE",
    "caller": "BLIXARD_CALLER",
}


def _from_environment(variable):
    """Return an environment variable. An empty value counts as unset, as in the ``blixard`` command."""
    if os.environ.get(variable):
        return os.environ[variable]
    raise AnsibleFallbackNotFound


def _with_no_log(options, no_log):
    marked = {name: dict(option) for name, option in options.items()}
    for name, option in marked.items():
        if name in no_log:
            option["no_log"] = no_log[name]
        if "options" in option:
            option["options"] = _with_no_log(option["options"], no_log)
    return marked


def _spec(module, no_log=None, **rules):
    """Return the arguments of AnsibleModule. `no_log` applies to options and suboptions, by name."""
    options = _with_no_log({**MODULES[module], **CONNECTION}, dict(no_log or {}, token=True))
    for name, variable in CONNECTION_ENV.items():
        options[name]["fallback"] = (_from_environment, [variable])
    return dict(rules, argument_spec=options)


_VM_NO_LOG = dict(dict.fromkeys(SECRETS, True), password=True, ssh_keys=False)
_NOT_PER_VM = ("new_name", "new_tenant", "backups_from", "wait", "wait_timeout")


def documented_vms_spec():
    """Return the arguments of AnsibleModule for the options that blixard_vms documents itself."""
    return _spec("blixard_vms")


def _vms_spec():
    """Return the complete spec of blixard_vms, in which `vms` and `defaults` take the options of blixard_vm."""
    # An option's default value would override the task's `defaults`, so it is applied after the two are merged.
    per_vm = {
        name: {key: value for key, value in option.items() if key != "default"}
        for name, option in _with_no_log(MODULES["blixard_vm"], _VM_NO_LOG).items()
        if name not in _NOT_PER_VM
    }
    spec = documented_vms_spec()
    options = spec["argument_spec"]
    options["vms"]["options"] = {**per_vm, **options["vms"]["options"]}
    options["defaults"]["options"] = {name: option for name, option in per_vm.items() if name != "name"}
    return spec


AUDIT_INFO = _spec("blixard_audit_info")
BACKUP = _spec(
    "blixard_backup",
    mutually_exclusive=[("name", "labels", "all")],
    required_if=[
        ("state", "absent", ("backup",)),
        ("state", "restored", ("name",)),
        ("state", "disk_restored", ("name", "new_volume")),
        ("state", "firmware_restored", ("name",)),
        ("state", "file_restored", ("name", "path", "dest")),
        ("host_is_off", True, ("from_node",)),
    ],
)
BACKUP_DRILL = _spec("blixard_backup_drill")
RECOVERY_POINT_INFO = _spec("blixard_recovery_point_info")
BACKUP_INFO = _spec("blixard_backup_info")
BACKUP_SCHEDULE = _spec("blixard_backup_schedule")
BMC = _spec("blixard_bmc", no_log={"password": True}, required_if=[("state", "present", ("address", "username"))])
CLUSTER = _spec("blixard_cluster")
CLUSTER_BACKUP = _spec("blixard_cluster_backup")
CLUSTER_INFO = _spec("blixard_cluster_info")
DEVICE_CLASS = _spec("blixard_device_class")
DEVICE_INFO = _spec("blixard_device_info")
DOMAIN_INFO = _spec("blixard_domain_info")
HA = _spec("blixard_ha")
HA_INFO = _spec("blixard_ha_info")
IMAGE = _spec(
    "blixard_image",
    no_log={"url_password": True, "url_headers": True},
    mutually_exclusive=[("path", "controller_path", "node_path", "url", "catalog"), ("sha256", "checksum", "catalog")],
)
IMAGE_EXPORT = _spec("blixard_image_export")
IMAGE_INFO = _spec("blixard_image_info")
IMAGE_REPLICA = _spec("blixard_image_replica")
MAINTENANCE_LOCK = _spec("blixard_maintenance_lock")
MEMBER = _spec("blixard_member")
NETWORK = _spec("blixard_network")
NETWORK_INFO = _spec("blixard_network_info")
NODE = _spec("blixard_node")
NODE_HEALTH_INFO = _spec("blixard_node_health_info")
NODE_INFO = _spec("blixard_node_info")
NOTIFICATION_TARGET = _spec("blixard_notification_target", no_log={"password": True, "url": True, "headers": True, "routing_key": True})
VM_LIVE_COPY = _spec("blixard_vm_live_copy")
VM_RECREATE_DISK = _spec("blixard_vm_recreate_disk")
UNUSED_DATA = _spec("blixard_unused_data")
UNUSED_DATA_INFO = _spec("blixard_unused_data_info")
POOL_IMPORT = _spec("blixard_pool_import")
DELETED_VM = _spec("blixard_deleted_vm")
DELETED_VM_INFO = _spec("blixard_deleted_vm_info")
RESTORE_PAUSE = _spec("blixard_restore_pause")
ROLLING_STEP = _spec("blixard_rolling_step")
VM_RETENTION = _spec("blixard_vm_retention")
OLD_DISK = _spec("blixard_old_disk")
OPERATION = _spec("blixard_operation")
OPERATION_INFO = _spec("blixard_operation_info", mutually_exclusive=[("id", "vm"), ("id", "node")])
OPERATION_WAIT = _spec("blixard_operation_wait")
OFFSITE_COPY = _spec("blixard_offsite_copy")
POLICY = _spec("blixard_policy", required_if=[("state", "present", ("text",))])
POLICY_INFO = _spec("blixard_policy_info")
POOL = _spec("blixard_pool", no_log={"ceph_key": True})
POOL_ACCEPT_EMPTY = _spec("blixard_pool_accept_empty")
POOL_INFO = _spec("blixard_pool_info")
QUOTA = _spec("blixard_quota")
QUOTA_INFO = _spec("blixard_quota_info")
TENANT_INFO = _spec("blixard_tenant_info")
SECURITY_GROUP = _spec("blixard_security_group")
SECURITY_GROUP_INFO = _spec("blixard_security_group_info")
SUPPORT = _spec("blixard_support")
TOKEN = _spec(
    "blixard_token",
    mutually_exclusive=[("name", "session")],
    required_one_of=[("name", "session")],
    required_if=[("state", "present", ("name", "role"))],
)
TOKEN_INFO = _spec("blixard_token_info")
VM = _spec("blixard_vm", no_log=_VM_NO_LOG)
VMS = _vms_spec()
VM_ADOPT = _spec("blixard_vm_adopt", required_if=[("state", "adopted", ("name",))])
VM_COPY = _spec(
    "blixard_vm_copy",
    no_log={"content": True},
    mutually_exclusive=[("src", "content")],
    required_one_of=[("src", "content")],
    required_if=[("direction", "from_vm", ("src",))],
)
VM_EXEC = _spec("blixard_vm_exec", mutually_exclusive=[("argv", "shell")], required_one_of=[("argv", "shell")])
VM_EXPORT = _spec("blixard_vm_export")
VM_IMPORT = _spec("blixard_vm_import")
VM_INFO = _spec("blixard_vm_info")
VM_MIGRATE = _spec("blixard_vm_migrate")
VM_RECOVER = _spec(
    "blixard_vm_recover",
    mutually_exclusive=[("name", "all"), ("old_disk", "all")],
    required_one_of=[("name", "all"), ("from_node", "old_disk", "keep_disks")],
)
VM_SNAPSHOT = _spec(
    "blixard_vm_snapshot",
    required_if=[
        ("state", "present", ("snapshot",)),
        ("state", "absent", ("snapshot",)),
        ("state", "reverted", ("snapshot",)),
        ("state", "pruned", ("keep",)),
    ],
)
VOLUME = _spec("blixard_volume")
VOLUME_INFO = _spec("blixard_volume_info")
