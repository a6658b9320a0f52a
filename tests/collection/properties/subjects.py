"""The resources and actions whose options the property tests vary."""

from __future__ import annotations

from dataclasses import dataclass, field

from tests.collection.properties.values import POLICY, SSH_RULE, Options

SHOP = {"tenant": "shop"}
VM = {"image": "base:1", "memory": "64", "nics": [{"network": "backend"}], **SHOP}
_KEEP = {"keep.last": 1, "keep.daily": 2, "keep.weekly": 3, "keep.monthly": 4, "keep.yearly": 5}


@dataclass(frozen=True)
class Resource:
    """A resource that is created, changed in one option after the other, and deleted.

    :param required: the options of every task. The first option names the resource.
    :param initial: the further options of the first task.
    :param commands: the commands that create, change and delete the resource, separated by ``;``.
        A change uses the first command between the other two that has the flags.
    :param share: the share of the options to vary.
    """

    module: str
    required: Options
    initial: Options
    commands: str
    share: float = 1.0

    @property
    def name(self) -> str:
        return str(next(iter(self.required.values()), ""))


@dataclass(frozen=True)
class Action:
    """A task that runs once, with a random choice of the options in `varied`.

    :param effects: the beginnings of the snapshot's keys that the task may change.
    """

    module: str
    options: Options
    command: str
    effects: str = ""
    varied: str = field(default="", kw_only=True)


def _verbs(noun: str, create: str = "create", update: str = "update", yes: str = "--yes") -> str:
    return f"{noun} {create} {{name}}; {noun} {update} {{name}}; {noun} delete {{name}} {yes}"


def resources(port: int) -> list[Resource]:
    """Return the resources in the order of creation. Every server address has the given port."""
    return [*_infrastructure(), *_vms(), *_services(port)]


def _infrastructure() -> list[Resource]:
    image = (
        "image import {path} --version 1; image share {name}; image pin {name} {pinned}; "
        "image prefetch {name} {prefetched}; image delete NAME:1 --yes"
    )
    volume = _verbs("volume", update="resize {name}; volume move {name}; volume update")
    directory = {"plain_directory": True}
    fast = {"path": "/SITE/fast", "nodes": ["node1"], "quotas": {"*": "1GiB"}, **directory}
    rules = {"ingress": [SSH_RULE], "egress": [SSH_RULE], "allowed_addresses": ["10.20.0.100"]}
    return [
        Resource(
            "cluster",
            {},
            {"placement.cpu_overcommit": 20},
            "cluster placement; cluster placement; image rules;",
        ),
        Resource("vm_retention", {}, {"keep": "1d"}, "cluster retention; cluster retention;"),
        Resource("pool", {"name": "fast"}, fast, _verbs("pool")),
        Resource(
            "pool",
            {"name": "nfs"},
            {"path": "/SITE/nfs", "shared": True, **directory},
            _verbs("pool"),
            0.3,
        ),
        Resource("network", {"name": "backend"}, {"subnet": "10.20.0.0/24"}, _verbs("network")),
        Resource("network", {"name": "lan"}, {"bridge": "br0", "vlan": 7}, _verbs("network")),
        Resource(
            "device_class",
            {"name": "key"},
            {"bus": "usb", "ids": ["0529:0001"]},
            _verbs("device-class"),
        ),
        Resource("security_group", {"name": "web"}, rules | SHOP, _verbs("security-group")),
        *(
            Resource(
                "image",
                {"name": name},
                {"path": f"/SITE/{name}", "tenant": "shared"},
                image.replace("NAME", name),
                share,
            )
            for name, share in (("base", 1), ("disc", 0))
        ),
        Resource("volume", {"name": "data"}, {"size": "1", **SHOP}, volume),
    ]


def _vms() -> list[Resource]:
    commands = _verbs("vm", "create --no-start", yes="--force --yes")
    first = {
        "labels": {"role": "web", "os": "debian"},
        "user_data": "#cloud-config\n{}\n",
        "placement.apart": ["a"],
        "placement.prefer_apart": ["d"],
        "protect.copies": 2,
        "protect.every": "1h",
    }
    return [
        Resource("vm", {"name": "web"}, {**VM, "node": "node1", **first}, commands),
        Resource("vm", {"name": "db"}, {**VM, "node": "node2"}, commands, 0.1),
    ]


def _services(port: int) -> list[Resource]:
    # The schedule's tenant has no VMs, so that no backup changes the state between two tasks.
    schedule = {"all": True, "at": ["01:00"], "tenant": "idle", **_KEEP}
    drill = {"drill.console_text": "login:", "drill.boot_timeout": "9m"}
    mail = {
        "name": "mail",
        "smtp_host": "127.0.0.1",
        "smtp_port": port,
        "username": "ops",
        "password": "mail-secret",
        "sender": "blixard@example.com",
        "recipients": ["ops@example.com"],
    }
    hook = {"name": "hook", "type": "webhook", "url": f"https://127.0.0.1:{port}/hook"}
    limits = {"vms": 9, "vcpus": 9, "memory": "1GiB", "disk": "1GiB", "images": 9, "backups": 9}
    return [
        Resource(
            "backup_schedule",
            {"name": "nightly"},
            {**schedule, "drill.every": "7d", **drill},
            _verbs("vm backup schedule", "set", "set"),
        ),
        Resource(
            "offsite_copy",
            {"name": "offsite"},
            {"node": "node2", "paused": True, "allow_unencrypted": True, **_KEEP},
            _verbs("vm backup offsite", "set", "set"),
        ),
        Resource(
            "notification_target",
            mail,
            {"min_severity": "critical"},
            _verbs("notification", "set-mail", "set-mail", ""),
        ),
        Resource(
            "notification_target",
            hook,
            {"headers": {"X-Key": "hook-secret"}},
            _verbs("notification", "set-webhook", "set-webhook", ""),
        ),
        Resource(
            "quota",
            {"tenant": "lab"},
            limits,
            "quota set {tenant}; quota set {tenant}; quota remove {tenant}",
        ),
        Resource(
            "policy",
            {"name": "no-reset", "text": POLICY},
            {},
            "policy set {name} <text>; policy set {name} <text>; policy delete {name} --yes",
        ),
        Resource(
            "token",
            {"name": "ci", "role": "auditor", "regenerate": "if_different"},
            {"tenants": ["shop"], "ttl": "9h"},
            "token create; token revoke {name} --yes",
        ),
    ]


def bmc(port: int) -> Resource:
    """Return a BMC. Each change starts a fence agent, which is too slow for the default run."""
    required = {
        "name": "node3",
        "address": "127.0.0.1",
        "port": port,
        "username": "ops",
        "password": "bmc-secret",
        "system_uri": "/redfish/v1/Systems/1",
        "wait": False,
    }
    return Resource("bmc", required, {"insecure": True}, _verbs("node bmc", "set", "set", ""))


def _vm(name: str) -> str:
    return f"vm/{name}: location/{name}: deleted_vm/{name}:"


_DB = {"name": "db"}
_FIRST = {**_DB, "snapshot": "first"}
_COPY = {"name": "copy"}
_NODE = {"name": "node3"}
_APP = {"name": "app", "image": "base:1", "node": "node1"}
ACTIONS = [
    Action(
        "vm",
        _APP | SHOP,
        "vm create app --image base:1 --node node1 --tenant shop --no-start",
        _vm("app"),
        varied="hostname user ssh_keys packages dns_servers network_config os firmware disk_bus",
    ),
    Action("vm", {**_DB, "state": "started"}, "vm start db", "vm/db:power"),
    Action("vm_exec", {**_DB, "argv": ["true"]}, "vm exec db --no-stdin -- true"),
    Action("vm_copy", {**_DB, "content": "Welcome", "dest": "/motd"}, "vm cp /SITE/motd db:/motd"),
    Action(
        "vm_snapshot",
        _FIRST,
        "vm snapshot create db first",
        "vm_snapshot/db@first",
        varied="description disk_only",
    ),
    Action(
        "vm_snapshot",
        {**_FIRST, "state": "absent"},
        "vm snapshot delete db first --yes",
        "vm_snapshot/db@first",
    ),
    Action("vm", {**_DB, "node": "*"}, "vm update db --home *", "vm/db:home"),
    Action(
        "vm_migrate",
        {**_DB, "node": "node1"},
        "vm migrate db --to node1",
        "location/db:",
        varied="live limit",
    ),
    Action("backup", {"state": "initialized"}, "vm backup init"),
    Action(
        "backup", {**_DB, "max_age": "1h"}, "vm backup create db", "backup/", varied="full store"
    ),
    Action(
        "backup_drill", _DB, "vm backup drill db", "backup/", varied="command boot_timeout store"
    ),
    Action(
        "backup",
        {**_DB, "state": "restored", "new_name": "restored"},
        "vm backup restore db --name restored",
        f"backup/ {_vm('restored')}",
        varied="new_labels without_user_data pool start",
    ),
    Action(
        "vm",
        {**_COPY, "clone_of": "app"},
        "vm clone app copy --no-start",
        _vm("copy"),
        varied="description labels vcpus hostname",
    ),
    Action("vm", {**_COPY, "state": "absent"}, "vm delete copy --yes", _vm("copy")),
    Action(
        "deleted_vm",
        {**_COPY, "state": "undeleted"},
        "vm undelete copy",
        _vm("copy"),
        varied="without_nics",
    ),
    Action(
        "vm",
        {**_COPY, "new_name": "renamed"},
        "vm rename copy renamed",
        f"{_vm('copy')} {_vm('renamed')}",
    ),
    Action(
        "vm_import",
        {"name": "imported", "path": "/SITE/old.ova"},
        "vm import /SITE/old.ova --name imported",
        f"image/imported: {_vm('imported')}",
        varied="tenant vcpus memory disk",
    ),
    Action(
        "vm_export",
        {"name": "app", "dest": "/SITE/app.tar", "force": False},
        "vm export app /SITE/app.tar",
    ),
    Action(
        "image_export",
        {"name": "base", "dest": "/SITE/base.raw"},
        "image export base /SITE/base.raw",
    ),
    Action("cluster_backup", {"dest": "/SITE/state", "force": False}, "cluster backup /SITE/state"),
    Action(
        "node", {**_NODE, "state": "cordoned"}, "node cordon node3", "node/node3:", varied="reason"
    ),
    Action("node", {**_NODE, "state": "active"}, "node uncordon node3", "node/node3:"),
    Action("maintenance_lock", {"owner": "alice"}, "node lock acquire alice", "maintenance_lock/"),
    Action(
        "maintenance_lock",
        {"owner": "alice", "state": "released"},
        "node lock release alice",
        "maintenance_lock/",
    ),
    Action("ha", {"state": "disarmed"}, "cluster ha disarm", "ha/"),
    Action("ha", {"state": "armed"}, "cluster ha arm", "ha/"),
    Action("restore_pause", {"state": "paused"}, "cluster recovery pause", "restore_pause/"),
    Action("restore_pause", {"state": "resumed"}, "cluster recovery resume", "restore_pause/"),
]
"""These run after the resources have been created."""

_REMAINING = ("app", "restored", "renamed", "imported")
LAST_ACTIONS = [
    Action("vm_retention", {"keep": "0"}, "cluster retention --keep 0", "vm_retention/"),
    Action(
        "vms",
        {
            "defaults": {"state": "absent", "force": True},
            "vms": [{"name": name} for name in _REMAINING],
        },
        f"vm delete {' '.join(_REMAINING)} --force --yes",
        " ".join(map(_vm, _REMAINING)),
    ),
    Action("member", {**_NODE, "role": "learner"}, "cluster demote node3", "member/node3:"),
]
"""These run after the export, and before the resources are deleted."""

COMPANIONS = {"backup_schedule.drill": {"drill.every": "7d"}}
"""The values that a task must give together with any other value of a dictionary."""

INFO_LISTS: dict[str, tuple[str, Options, str]] = {
    "backup_schedule": ("backup_info", {"include": ["schedules"]}, "schedules"),
    "offsite_copy": ("backup_info", {"include": ["buckets"]}, "buckets"),
    "device_class": ("device_info", {}, "device_classes"),
    "policy": ("policy_info", {}, "policies"),
    "security_group": ("security_group_info", {}, "groups"),
}
"""The module, options and key that list resources, unless MODULE_info returns MODULEs."""
