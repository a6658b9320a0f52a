# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Argument specs, shared by each module and the action plugin of the same name."""

from __future__ import annotations

import os

from ansible.module_utils.errors import AnsibleFallbackNotFound

DEFAULT_ENDPOINT = "unix:///run/blixard/api.sock"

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


def _env_fallback(option):
    """Return the environment fallback of a connection option."""
    return (_from_environment, [CONNECTION_ENV[option]])


def _with_connection(**options):
    return dict(
        options,
        endpoint={
            "type": "list",
            "elements": "str",
            "default": [DEFAULT_ENDPOINT],
            "fallback": _env_fallback("endpoint"),
        },
        token={"type": "str", "no_log": True, "fallback": _env_fallback("token")},
        ca_file={"type": "path", "fallback": _env_fallback("ca_file")},
        caller={"type": "str", "fallback": _env_fallback("caller")},
        timeout={"type": "float", "default": 30.0},
        retries={"type": "int", "default": 5},
        transport={
            "type": "str",
            "choices": ["auto", "controller", "target"],
            "default": "auto",
        },
    )


VM = {
    "argument_spec": _with_connection(
        name={"type": "str", "required": True},
        state={
            "type": "str",
            "choices": ["present", "absent", "started", "stopped", "paused", "restarted", "running"],
            "default": "present",
        },
        image={"type": "str"},
        tenant={"type": "str"},
        vcpus={"type": "int", "aliases": ["cores"]},
        memory={"type": "str", "aliases": ["memory_mib"]},
        disk={"type": "str", "aliases": ["disk_mib"]},
        nics={
            "type": "list",
            "elements": "dict",
            "options": {
                "network": {"type": "str", "default": "user"},
                "mac": {"type": "str"},
                "address": {"type": "str"},
                "forwards": {
                    "type": "list",
                    "elements": "dict",
                    "options": {
                        "host_port": {"type": "int", "required": True},
                        "guest_port": {"type": "int", "required": True},
                        "host_address": {"type": "str", "default": "127.0.0.1"},
                    },
                },
            },
        },
        description={"type": "str"},
        labels={"type": "dict"},
        hostname={"type": "str"},
        ssh_keys={"type": "list", "elements": "str", "no_log": False},
        password={"type": "str", "no_log": True},
        packages={"type": "list", "elements": "str"},
        user_data={"type": "str", "no_log": True},
        network_config={"type": "str"},
        firmware={"type": "str", "choices": ["bios", "uefi"]},
        graphics={"type": "str", "choices": ["none", "vnc"]},
        max_vcpus={"type": "int"},
        max_memory={"type": "str", "aliases": ["max_memory_mib"]},
        disks={
            "type": "list",
            "elements": "dict",
            "options": {
                "volume": {"type": "str", "required": True},
                "size": {"type": "str"},
                "read_only": {"type": "bool", "default": False},
            },
        },
        cdrom={"type": "str"},
        os={"type": "str", "choices": ["other", "linux", "windows-10", "windows-11", "windows-server"]},
        disk_bus={"type": "str", "choices": ["virtio", "sata", "scsi"]},
        nic_model={"type": "str", "choices": ["virtio", "e1000", "e1000e", "vmxnet3", "rtl8139"]},
        clock={"type": "str", "choices": ["utc", "local"]},
        tpm={"type": "bool"},
        secure_boot={"type": "bool"},
        hyperv={"type": "bool"},
        drivers={"type": "str"},
        autostart={"type": "str", "choices": ["previous", "always", "never"]},
        autostart_order={"type": "int"},
        autostart_delay={"type": "int"},
        placement={
            "type": "dict",
            "options": {
                "apart": {"type": "list", "elements": "str", "default": []},
                "together": {"type": "list", "elements": "str", "default": []},
                "prefer_apart": {"type": "list", "elements": "str", "default": []},
                "prefer_together": {"type": "list", "elements": "str", "default": []},
                "node_labels": {"type": "dict", "default": {}},
            },
        },
        protect={
            "type": "dict",
            "options": {
                "copies": {"type": "int", "default": 1},
                "every": {"type": "str", "default": "1m"},
            },
        },
        quiesce_replicas={"type": "str", "choices": ["auto", "never"]},
        quiesce_backups={"type": "str", "choices": ["auto", "never"]},
        ha={"type": "str", "choices": ["none", "restart"]},
        max_loss={"type": "str"},
        on_crash={"type": "str", "choices": ["stop", "restart"]},
        pool={"type": "str"},
        image_streaming={"type": "str", "choices": ["inherit", "enabled", "disabled"]},
        disk_rate_limit={"type": "str"},
        disk_iops_limit={"type": "int"},
        network_rate_limit={"type": "str"},
        security_groups={"type": "list", "elements": "str"},
        force={"type": "bool", "default": False},
        stop_timeout={"type": "int"},
        wait={"type": "bool", "default": True},
        wait_timeout={"type": "float", "default": 300.0},
        wait_for={
            "type": "list",
            "elements": "str",
            "choices": [
                "running",
                "stopped",
                "defined",
                "absent",
                "address",
                "console",
                "paused",
                "agent",
                "detached",
            ],
        },
        wait_for_console={"type": "str"},
        node={"type": "str"},
        clone_of={"type": "str"},
        from_snapshot={"type": "str"},
        new_name={"type": "str"},
        new_tenant={"type": "str"},
    )
}

_USAGE = {"type": "str", "choices": ["now", "hour", "day", "week", "month", "year"]}

VM_INFO = {
    "argument_spec": _with_connection(
        name={"type": "str"},
        node={"type": "str"},
        labels={"type": "dict"},
        tenant={"type": "str"},
        usage=_USAGE,
    )
}

IMAGE = {
    "argument_spec": _with_connection(
        name={"type": "str", "required": True},
        version={"type": "str", "default": "1"},
        state={"type": "str", "choices": ["present", "absent"], "default": "present"},
        path={"type": "path"},
        controller_path={"type": "path"},
        node_path={"type": "str"},
        url={"type": "str"},
        sha256={"type": "str"},
        checksum={"type": "str"},
        url_username={"type": "str"},
        url_password={"type": "str", "no_log": True},
        url_headers={"type": "dict", "no_log": True},
        format={"type": "str", "choices": ["auto", "raw", "qcow2"], "default": "auto"},
        metadata={"type": "dict"},
        tenant={"type": "str"},
        replicas={"type": "int"},
        pinned={"type": "list", "elements": "str"},
        prefetched={"type": "list", "elements": "str"},
        wait={"type": "bool", "default": True},
        wait_timeout={"type": "int", "default": 3600},
    ),
    "mutually_exclusive": [("path", "controller_path", "node_path", "url"), ("sha256", "checksum")],
}

IMAGE_REPLICA = {
    "argument_spec": _with_connection(
        name={"type": "str", "required": True},
        version={"type": "str", "default": "1"},
        node={"type": "str", "required": True},
        state={"type": "str", "required": True, "choices": ["absent", "cancelled"]},
    )
}

IMAGE_INFO = {
    "argument_spec": _with_connection(
        name={"type": "str"},
        version={"type": "str"},
    )
}

VM_SNAPSHOT = {
    "argument_spec": _with_connection(
        name={"type": "str", "required": True, "aliases": ["vm"]},
        snapshot={"type": "str"},
        state={"type": "str", "choices": ["present", "absent", "reverted", "pruned"], "default": "present"},
        keep={
            "type": "dict",
            "options": {"last": {"type": "int"}, "within": {"type": "str"}, "prefix": {"type": "str"}},
        },
        description={"type": "str"},
        power={
            "type": "str",
            "choices": ["as_it_was", "running", "stopped"],
            "default": "as_it_was",
        },
        wait={"type": "bool", "default": True},
        wait_timeout={"type": "float", "default": 300.0},
    ),
    "required_if": [
        ("state", "present", ("snapshot",)),
        ("state", "absent", ("snapshot",)),
        ("state", "reverted", ("snapshot",)),
        ("state", "pruned", ("keep",)),
    ],
}

VM_MIGRATE = {
    "argument_spec": _with_connection(
        name={"type": "str", "required": True},
        node={"type": "str"},
        live={"type": "bool", "default": False},
        offline={"type": "bool", "default": False},
        force={"type": "bool", "default": False},
        limit={"type": "str"},
        wait={"type": "bool", "default": True},
        wait_timeout={"type": "float", "default": 3600.0},
    )
}

POOL = {
    "argument_spec": _with_connection(
        name={"type": "str", "required": True},
        state={"type": "str", "choices": ["present", "absent"], "default": "present"},
        path={"type": "str"},
        shared={"type": "bool"},
        nodes={"type": "list", "elements": "str"},
        tenant={"type": "str"},
        plain_directory={"type": "bool"},
        quotas={"type": "dict"},
    )
}

POOL_INFO = {"argument_spec": _with_connection(name={"type": "str"})}

VOLUME = {
    "argument_spec": _with_connection(
        name={"type": "str", "required": True},
        state={"type": "str", "choices": ["present", "absent"], "default": "present"},
        size={"type": "str"},
        pool={"type": "str"},
        tenant={"type": "str"},
        wait={"type": "bool", "default": True},
        wait_timeout={"type": "float", "default": 300.0},
    )
}

NODE = {
    "argument_spec": _with_connection(
        name={"type": "str", "required": True},
        state={"type": "str", "choices": ["active", "cordoned", "drained"], "default": "active"},
        reason={"type": "str"},
        unmovable={
            "type": "str",
            "choices": ["refuse", "shut_down", "leave"],
            "default": "refuse",
        },
        all_vms={"type": "bool", "default": False},
        return_vms={"type": "str", "choices": ["none", "pinned", "all"], "default": "none"},
        at_once={"type": "int", "default": 0},
        force={"type": "bool", "default": False},
        deadline={"type": "float", "default": 0.0},
        wait={"type": "bool", "default": True},
        wait_timeout={"type": "float", "default": 3600.0},
    )
}

NODE_INFO = {
    "argument_spec": _with_connection(
        name={"type": "str"},
        include_witness={"type": "bool", "default": False},
        usage=_USAGE,
        wait={"type": "bool", "default": False},
        can_miss={"type": "int", "default": 0},
        wait_timeout={"type": "float", "default": 300.0},
    )
}

OPERATION_INFO = {
    "argument_spec": _with_connection(
        id={"type": "str"},
        vm={"type": "str"},
        node={"type": "str"},
        running={"type": "bool", "default": False},
        wait={"type": "bool", "default": False},
        wait_timeout={"type": "float", "default": 3600.0},
    ),
    "mutually_exclusive": [("id", "vm"), ("id", "node")],
}

OPERATION_WAIT = {
    "argument_spec": _with_connection(
        id={"type": "str", "required": True},
        wait_timeout={"type": "float", "default": 3600.0},
    )
}

_NOT_PER_VM = ("name", "new_name", "new_tenant", "wait", "wait_timeout", *_with_connection())
# Drop the defaults, which would hide whether an item sets the option.
_PER_VM = {
    name: {key: value for key, value in option.items() if key != "default"}
    for name, option in VM["argument_spec"].items()
    if name not in _NOT_PER_VM
}

VMS = {
    "argument_spec": _with_connection(
        vms={
            "type": "list",
            "elements": "dict",
            "required": True,
            "options": dict(_PER_VM, name={"type": "str", "required": True}),
        },
        defaults={"type": "dict", "options": _PER_VM},
        selector={"type": "dict"},
        purge={"type": "bool", "default": False},
        concurrency={"type": "int", "default": 8},
        fail_fast={"type": "bool", "default": False},
        wait={"type": "bool", "default": True},
        wait_timeout={"type": "float", "default": 300.0},
    )
}

VM_EXEC = {
    "argument_spec": _with_connection(
        name={"type": "str", "required": True},
        argv={"type": "list", "elements": "str"},
        shell={"type": "str"},
        stdin={"type": "str"},
        env={"type": "dict"},
        creates={"type": "str"},
        removes={"type": "str"},
        exec_timeout={"type": "int", "default": 60},
        wait={"type": "bool", "default": True},
        wait_timeout={"type": "float", "default": 300.0},
    ),
    "mutually_exclusive": [("argv", "shell")],
    "required_one_of": [("argv", "shell")],
}

VM_COPY = {
    "argument_spec": _with_connection(
        name={"type": "str", "required": True},
        direction={"type": "str", "choices": ["to_vm", "from_vm"], "default": "to_vm"},
        src={"type": "str"},
        content={"type": "str", "no_log": True},
        dest={"type": "str", "required": True},
        mode={"type": "raw"},
        force={"type": "bool", "default": True},
        wait={"type": "bool", "default": True},
        wait_timeout={"type": "float", "default": 300.0},
    ),
    "mutually_exclusive": [("src", "content")],
    "required_one_of": [("src", "content")],
    "required_if": [("direction", "from_vm", ("src",))],
}

CLUSTER = {
    "argument_spec": _with_connection(
        placement={
            "type": "dict",
            "options": {
                "strategy": {"type": "str", "choices": ["most_free", "least_free", "spread"]},
                "memory_overcommit": {"type": "float"},
                "cpu_overcommit": {"type": "float"},
                "host_memory": {"type": "str"},
                "free_disk": {"type": "float"},
                "enforce": {"type": "bool"},
            },
        },
        images={
            "type": "dict",
            "options": {
                "replicas": {"type": "int"},
                "predict": {"type": "bool"},
                "unused_days": {"type": "int"},
                "versions": {"type": "int"},
                "streaming": {"type": "bool"},
            },
        },
        raise_platform={"type": "bool", "default": False},
        balance={"type": "bool", "default": False},
        moves={"type": "int", "default": 0},
        wait={"type": "bool", "default": True},
        wait_timeout={"type": "float", "default": 3600.0},
    )
}

_DEST = {"dest": {"type": "path", "required": True}, "force": {"type": "bool", "default": True}}
_WAIT_OPTIONS = {"wait": {"type": "bool", "default": True}, "wait_timeout": {"type": "float", "default": 300.0}}
_NEW_VM_OPTIONS = {
    "tenant": {"type": "str"},
    "vcpus": {"type": "int"},
    "memory": {"type": "str"},
    "disk": {"type": "str"},
    "networks": {"type": "list", "elements": "str"},
    "start": {"type": "bool", "default": False},
    **_WAIT_OPTIONS,
}

CLUSTER_BACKUP = {"argument_spec": _with_connection(**_DEST)}

IMAGE_EXPORT = {
    "argument_spec": _with_connection(name={"type": "str", "required": True}, version={"type": "str"}, **_DEST)
}

VM_EXPORT = {"argument_spec": _with_connection(name={"type": "str", "required": True}, **_DEST)}

VM_IMPORT = {
    "argument_spec": _with_connection(
        name={"type": "str", "required": True},
        path={"type": "path", "required": True},
        root_disk={"type": "str"},
        **_NEW_VM_OPTIONS,
    )
}

VM_ADOPT = {
    "argument_spec": _with_connection(
        domain={"type": "str", "required": True},
        name={"type": "str"},
        state={"type": "str", "choices": ["adopted", "discarded"], "default": "adopted"},
        **_NEW_VM_OPTIONS,
    ),
    "required_if": [("state", "adopted", ("name",))],
}

VOLUME_INFO = {
    "argument_spec": _with_connection(
        name={"type": "str"}, node={"type": "str"}, vm={"type": "str"}, tenant={"type": "str"}
    )
}

DOMAIN_INFO = {"argument_spec": _with_connection(name={"type": "str"})}

AUDIT_INFO = {
    "argument_spec": _with_connection(
        since={"type": "str"},
        until={"type": "str"},
        vm={"type": "str"},
        who={"type": "str"},
        tenant={"type": "str"},
        method={"type": "str"},
        result={"type": "str"},
        limit={"type": "int", "default": 1000},
        verify={"type": "bool", "default": False},
    )
}

MEMBER = {
    "argument_spec": _with_connection(
        name={"type": "str", "required": True},
        state={"type": "str", "choices": ["present", "absent"], "default": "present"},
        role={"type": "str", "choices": ["voter", "learner", "agent"]},
        leader={"type": "bool", "default": False},
        data_lost={"type": "bool", "default": False},
        **_WAIT_OPTIONS,
    )
}

OPERATION = {
    "argument_spec": _with_connection(
        id={"type": "str", "required": True},
        state={"type": "str", "choices": ["cancelled", "resolved"], "required": True},
        host_is_off={"type": "bool", "default": False},
        **_WAIT_OPTIONS,
    )
}

VM_RECOVER = {
    "argument_spec": _with_connection(
        name={"type": "str"},
        all={"type": "bool"},
        from_node={"type": "str", "required": True},
        node={"type": "str"},
        host_is_off={"type": "bool", "default": False},
        force={"type": "bool", "default": False},
        **_WAIT_OPTIONS,
    ),
    "mutually_exclusive": [("name", "all")],
    "required_one_of": [("name", "all")],
}

OLD_DISK = {
    "argument_spec": _with_connection(
        id={"type": "str", "required": True},
        state={"type": "str", "required": True, "choices": ["absent"]},
    )
}

HA = {
    "argument_spec": _with_connection(
        state={"type": "str", "required": True, "choices": ["armed", "disarmed"]},
        **_WAIT_OPTIONS,
    )
}

HA_INFO = {
    "argument_spec": _with_connection(
        without={"type": "str"},
        wait={"type": "bool", "default": False},
        wait_timeout={"type": "float", "default": 300.0},
    )
}

BMC = {
    "argument_spec": _with_connection(
        name={"type": "str", "required": True},
        state={"type": "str", "default": "present", "choices": ["present", "absent"]},
        agent={"type": "str", "default": "redfish", "choices": ["redfish", "ipmilan"]},
        address={"type": "str"},
        port={"type": "int", "default": 0},
        username={"type": "str"},
        password={"type": "str", "no_log": True},
        system_uri={"type": "str"},
        ca_certificate={"type": "str"},
        insecure={"type": "bool", "default": False},
        cipher_suite={"type": "int", "default": 0},
        power_off={"type": "bool", "default": False},
        **_WAIT_OPTIONS,
    ),
    "required_if": [("state", "present", ("address", "username"))],
}

CLUSTER_INFO = {"argument_spec": _with_connection()}

NETWORK = {
    "argument_spec": _with_connection(
        name={"type": "str", "required": True},
        state={"type": "str", "choices": ["present", "absent"], "default": "present"},
        tenant={"type": "str"},
        nodes={"type": "list", "elements": "str"},
        subnet={"type": "str"},
        mtu={"type": "int"},
        bridge={"type": "str"},
        vlan={"type": "int"},
        trunk={"type": "str"},
    )
}

_SECURITY_RULES = {
    "type": "list",
    "elements": "dict",
    "options": {
        "protocol": {"type": "str", "choices": ["any", "tcp", "udp", "icmp", "all"], "default": "any"},
        "ports": {"type": "str"},
        "address": {"type": "str"},
        "label": {"type": "str"},
    },
}

SECURITY_GROUP = {
    "argument_spec": _with_connection(
        name={"type": "str", "required": True},
        state={"type": "str", "choices": ["present", "absent"], "default": "present"},
        tenant={"type": "str"},
        description={"type": "str"},
        ingress=_SECURITY_RULES,
        egress=_SECURITY_RULES,
    )
}

SECURITY_GROUP_INFO = {"argument_spec": _with_connection(name={"type": "str"}, tenant={"type": "str"})}

NETWORK_INFO = {"argument_spec": _with_connection(name={"type": "str"}, node={"type": "str"})}

_STORE = {"store": {"type": "str"}, "node": {"type": "str"}}
_VM_SELECTORS = {"labels": {"type": "dict"}, "all": {"type": "bool"}}
_BACKUP_FILE = {"disk": {"type": "str"}, "partition": {"type": "int"}, "path": {"type": "str"}}

BACKUP = {
    "argument_spec": _with_connection(
        state={
            "type": "str",
            "choices": ["present", "absent", "verified", "restored", "disk_restored", "file_restored", "initialized"],
            "default": "present",
        },
        name={"type": "str"},
        max_age={"type": "str"},
        full={"type": "bool", "default": False},
        backup={"type": "list", "elements": "str"},
        new_name={"type": "str"},
        replace={"type": "bool", "default": False},
        host_is_off={"type": "bool", "default": False},
        from_node={"type": "str"},
        keep_identity={"type": "bool", "default": False},
        without_user_data={"type": "bool", "default": False},
        new_volume={"type": "str"},
        dest={"type": "path"},
        **_BACKUP_FILE,
        new_labels={"type": "dict"},
        drop_labels={"type": "list", "elements": "str"},
        **{option: _NEW_VM_OPTIONS[option] for option in ("networks", "tenant", "start")},
        **_VM_SELECTORS,
        **_STORE,
        **_WAIT_OPTIONS,
    ),
    "mutually_exclusive": [("name", "labels", "all")],
    "required_if": [
        ("state", "absent", ("backup",)),
        ("state", "restored", ("name",)),
        ("state", "disk_restored", ("name", "new_volume")),
        ("state", "file_restored", ("name", "path", "dest")),
        ("host_is_off", True, ("from_node",)),
    ],
}

BACKUP_INFO = {
    "argument_spec": _with_connection(
        include={
            "type": "list",
            "elements": "str",
            "choices": ["backups", "stores", "schedules", "files"],
            "default": ["backups"],
        },
        name={"type": "str"},
        tenant={"type": "str"},
        backup={"type": "str"},
        **_BACKUP_FILE,
        **_STORE,
    )
}

BACKUP_SCHEDULE = {
    "argument_spec": _with_connection(
        name={"type": "str", "required": True},
        state={"type": "str", "choices": ["present", "absent", "pruned"], "default": "present"},
        vms={"type": "list", "elements": "str"},
        every={"type": "str"},
        at={"type": "list", "elements": "str"},
        weekdays={"type": "list", "elements": "str"},
        time_zone={"type": "str"},
        keep={
            "type": "dict",
            "options": {rule: {"type": "int", "default": 0} for rule in ("last", "daily", "weekly", "monthly")},
        },
        paused={"type": "bool"},
        tenant={"type": "str"},
        **_VM_SELECTORS,
        **_STORE,
    )
}

QUOTA = {
    "argument_spec": _with_connection(
        tenant={"type": "str", "required": True},
        state={"type": "str", "choices": ["present", "absent"], "default": "present"},
        vms={"type": "int"},
        vcpus={"type": "int"},
        memory={"type": "str"},
        disk={"type": "str"},
        images={"type": "int"},
        backups={"type": "int"},
        backup_size={"type": "str"},
    )
}

POLICY = {
    "argument_spec": _with_connection(
        name={"type": "str", "required": True},
        state={"type": "str", "choices": ["present", "absent"], "default": "present"},
        text={"type": "str"},
    ),
    "required_if": [("state", "present", ("text",))],
}

TOKEN = {
    "argument_spec": _with_connection(
        name={"type": "str"},
        session={"type": "str"},
        state={"type": "str", "choices": ["present", "absent"], "default": "present"},
        role={"type": "str", "choices": ["admin", "operator", "viewer", "auditor", "metrics"]},
        tenants={"type": "list", "elements": "str"},
        delegated={"type": "bool"},
        ttl={"type": "str"},
        regenerate={"type": "str", "choices": ["never", "if_different", "always"], "default": "never"},
        dest={"type": "path"},
    ),
    "mutually_exclusive": [("name", "session")],
    "required_one_of": [("name", "session")],
    "required_if": [("state", "present", ("name", "role"))],
}

QUOTA_INFO = {"argument_spec": _with_connection(tenant={"type": "str"})}

POLICY_INFO = {"argument_spec": _with_connection(name={"type": "str"})}

TOKEN_INFO = {
    "argument_spec": _with_connection(name={"type": "str"}, include_inactive={"type": "bool", "default": False})
}
