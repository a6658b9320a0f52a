"""Declares the command tree: the groups, the order and sections in the help, and the aliases.

The tree names each command's module instead of importing it. A run therefore imports only the
module of the command that it executes.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple


class Command(NamedTuple):
    """A command. `module` is the submodule of `blixard.cli` that defines it with ``@command``.

    `summary` repeats the first line of the command's help. Top-level commands set it, so that
    ``blixard --help`` imports no command module.
    """

    name: str
    module: str
    summary: str = ""


class Group(NamedTuple):
    """A group of commands. `sections` maps each heading in the help to its entries.

    `default` is the command that runs if the first argument is not a command's name.
    """

    name: str
    help: str
    sections: Mapping[str, tuple[Command | Group, ...]]
    default: str = ""


_COMMON_ALIASES: Mapping[str, tuple[str, ...]] = {
    "list": ("ls",),
    "show": ("get",),
    "get": ("show",),
    "delete": ("rm",),
    "remove": ("rm",),
    "revoke": ("rm",),
}
_ALIASES: Mapping[str, tuple[str, ...]] = {
    "vm stop": ("shutdown",),
    "vm restart": ("reboot",),
    "vm recover": ("failover",),
    "node drain": ("evacuate",),
    "cluster balance": ("rebalance",),
}
_ATTACH = "vm update NAME --add-volume VOLUME"
_SUGGESTIONS: Mapping[str, tuple[str, ...]] = {
    "vm restore": ("vm backup restore", "vm snapshot revert", "vm undelete"),
    "vm move": ("vm migrate",),
    "vm resize": ("vm update",),
    "vm edit": ("vm update",),
    "vm destroy": ("vm stop --force", "vm delete"),
    "vm attach": (_ATTACH, "console"),
    "node add": ("cluster token create", "cluster join"),
    "node join": ("cluster token create", "cluster join"),
    "node remove": ("cluster remove",),
    "node delete": ("cluster remove",),
    "node rm": ("cluster remove",),
    "cluster add": ("cluster token create", "cluster join"),
    "cluster restore": ("cluster recovery plan",),
    "volume attach": (_ATTACH,),
    "volume detach": ("vm update NAME --remove-volume VOLUME",),
    "volume migrate": ("volume move",),
}
"""The commands that users look for under another name, which no similar spelling would reveal."""


def suggestions(group: Group, prefix: str, name: str) -> tuple[str, ...]:
    """Return what a user may mean by an unknown command, such as a command of the next level."""
    below = (
        f"{prefix}{parent.name} {name}"
        for parent in _entries(group)
        if isinstance(parent, Group)
        for entry in _entries(parent)
        # At the top level, a verb such as "list" would match nearly every group.
        if entry.name == name and (prefix or isinstance(entry, Group))
    )
    return _SUGGESTIONS.get(f"{prefix}{name}") or tuple(below)


def _entries(group: Group) -> list[Command | Group]:
    return [entry for section in group.sections.values() for entry in section]


def aliases(path: str) -> tuple[str, ...]:
    """Return the other names of the command at `path`, such as ``vm list``."""
    return _ALIASES.get(path, ()) + _COMMON_ALIASES.get(path.rpartition(" ")[2], ())


def _commands(module: str, names: str) -> tuple[Command, ...]:
    return tuple(Command(name, module) for name in names.split())


def _group(name: str, help_text: str, *entries: Command | Group) -> Group:
    return Group(name, help_text, {"Commands": entries})


_SNAPSHOT = _group(
    "snapshot",
    """Manage snapshots of a VM.

    A snapshot is stored inside the VM's disk files, so it is lost with them. To protect against
    the loss of a disk or a host, use 'blixard vm backup'.
    """,
    *_commands("vm.snapshot", "create list revert delete"),
)
_SCHEDULE = _group(
    "schedule",
    "Schedule backups and set their retention.",
    *_commands("backup.schedule", "set list show delete prune"),
)
_OFFSITE = _group(
    "offsite",
    """Copy a backup store to an S3 bucket.

    To list, verify or restore the backups in a bucket, give its name to --store. See
    docs/guides/offsite-copies.md.
    """,
    *_commands("backup.offsite", "set list show run delete"),
    *_commands("backup.offsite_state", "fetch-state"),
)
_BACKUP = Group(
    "backup",
    """Back up and restore VMs with their disks.

    'blixard vm backup web1' is short for 'blixard vm backup create web1'. To save the cluster's
    state, which contains no disks, use 'blixard cluster backup'. See docs/guides/backups.md.
    """,
    {
        "Backups": (*_commands("backup.commands", "create list verify delete"), _SCHEDULE),
        "Restore": (
            *_commands("backup.commands", "restore restore-disk restore-firmware"),
            *_commands("backup.drill", "drill"),
            *_commands("backup.files", "files restore-file"),
            *_commands("backup.extract", "extract"),
        ),
        "Backup stores": (*_commands("backup.stores", "stores init keygen prune"), _OFFSITE),
    },
    default="create",
)
_OLD_DISK = _group(
    "old-disk",
    """Manage disks left by a failover, restore or rebuild.

    An old disk may contain writes that no other copy of the VM has. After a failover, Blixard
    keeps it until you delete it. The old disk of a restore in place, a rebuild or a return to
    another old disk expires after seven days.
    """,
    *_commands("replication.failover", "list delete"),
)
_VM = Group(
    "vm",
    """Create, run, migrate and back up VMs.

    See docs/guides/vms.md.
    """,
    {
        "Lifecycle": (
            *_commands("vm.commands", "create"),
            *_commands("vm.query", "list show"),
            *_commands("access.audit", "history"),
            *_commands("vm.commands", "update"),
            *_commands("vm.clone", "clone rename"),
            *_commands("vm.commands", "wait"),
            *_commands("vm.power", "delete"),
        ),
        "Deleted VMs": _commands("vm.deleted", "deleted undelete purge"),
        "Power": _commands("vm.power", "start stop restart reset pause resume"),
        "Guest access": (
            *_commands("vm.commands", "console"),
            *_commands("vm.display", "display"),
            *_commands("guest.exec_cp", "exec cp"),
        ),
        "Migration and failover": (
            *_commands("migration.migrate", "migrate"),
            *_commands("replication.failover", "recover"),
            _OLD_DISK,
            *_commands("vm.rebuild", "rebuild"),
            *_commands("vm.lost_disks", "recreate-disk"),
            *_commands("vm.live_copy", "cancel-copy"),
        ),
        "Snapshots and backups": (
            _SNAPSHOT,
            _BACKUP,
            *_commands("backup.recovery_points", "recovery-points"),
        ),
        "Import and export": (
            *_commands("vm.import_export", "import export"),
            *_commands("vm.adopt", "adopt"),
        ),
    },
)
_IMAGE = Group(
    "image",
    """Import disk images and distribute them to nodes.

    An image is the read-only base of a VM's root disk. An image replica is an image that is stored
    on a node. See docs/guides/images.md.
    """,
    {
        "Images": (
            *_commands("images.catalog", "catalog pull"),
            *_commands("images.import_", "import"),
            *_commands("images.commands", "list show export verify delete"),
        ),
        "Image replicas": _commands(
            "images.replicas", "share prefetch pin unpin drop copies transfers rules"
        ),
    },
)
_POOL = _group(
    "pool",
    """Manage the storage pools that hold disks.

    Choose a pool, or move a root disk, with 'blixard vm update NAME --pool POOL'.
    """,
    *_commands("cluster.pool", "create list show update delete accept-empty"),
    *_commands("cluster.pool_import", "import"),
)
_VOLUME = _group(
    "volume",
    """Manage data disks that exist independently of VMs.

    Attach a volume with 'blixard vm update NAME --add-volume VOLUME'.
    """,
    *_commands("vm.volume", "create list show resize move update delete"),
)
_UNUSED = _group(
    "unused",
    """List, take back or delete the data that no VM uses.

    The list has deleted VMs, old disks, the trash, orphans, and other clusters' or nodes' disks.
    """,
    *_commands("cluster.unused", "list adopt delete"),
)
_NETWORK = _group(
    "network",
    """Manage the networks that VMs can connect to.

    Connect a VM with 'blixard vm update NAME --nic network=NETWORK'.
    """,
    *_commands("cluster.network", "create list show update delete"),
)
_SECURITY_GROUP = _group(
    "security-group",
    """Manage the rules that filter the traffic of VMs.

    Put a VM into a group with 'blixard vm update NAME --security-group GROUP'.
    """,
    *_commands("vm.security_group", "create list show update delete"),
)
_DEVICE = _group(
    "device", "List the PCI and USB devices of the hosts.", *_commands("cluster.device", "list")
)
_DEVICE_CLASS = _group(
    "device-class",
    """Manage the classes of host devices that VMs can ask for.

    Give a VM a device with 'blixard vm update NAME --device CLASS'.
    """,
    *_commands("cluster.device_class", "create list show update delete"),
)
_BMC = _group(
    "bmc",
    """Manage the BMCs that confirm that a failed host is off.

    See docs/guides/high-availability.md.
    """,
    *_commands("cluster.bmc", "set list check delete"),
)
_LOCK = _group(
    "lock",
    """Manage the lock that permits taking hosts down.

    See docs/guides/drain.md.
    """,
    *_commands("cluster.maintenance", "show acquire renew release"),
)
_NODE = Group(
    "node",
    """Inspect nodes and drain them for maintenance.

    To add or remove nodes, use 'blixard cluster'. See docs/guides/drain.md.
    """,
    {
        "Status": _commands("cluster.node", "list show"),
        "Maintenance": (
            *_commands("cluster.node", "cordon uncordon"),
            *_commands("migration.drain", "plan drain return"),
            _LOCK,
        ),
        "Fencing": (_BMC,),
    },
)
_JOIN_TOKEN = _group(
    "token",
    """Manage the enrolment tokens that let hosts join.

    For tokens that authenticate API clients, use 'blixard token'.
    """,
    *_commands("cluster.members", "create list revoke"),
)
_HA = _group(
    "ha",
    """Inspect and control high availability.

    A VM with '--ha restart' restarts on another node, from a replica or a shared pool, when its
    host fails. A node without a quorum freezes such a guest, or kills it on a shared pool or with
    host devices. To fail over all VMs of a node yourself, use
    'blixard vm recover --all --from NODE'. See docs/guides/high-availability.md.
    """,
    *_commands("ha.commands", "status plan arm disarm end-wait"),
)
_RECOVERY = _group(
    "recovery",
    """Finish a recovery after a state restore.

    After 'blixardd --restore', backup schedules, off-site copies, pruning and cleanup are paused
    until you resume them. See docs/operations/disaster-recovery.md.
    """,
    *_commands("cluster.recovery", "plan restore-vms status pause resume"),
)
_CLUSTER = Group(
    "cluster",
    "Manage membership, quorum and cluster-wide settings.",
    {
        "Membership": (
            *_commands("cluster.members", "status"),
            _JOIN_TOKEN,
            *_commands("cluster.join", "join leave"),
            *_commands("cluster.members", "remove"),
        ),
        "Raft roles": _commands("cluster.members", "promote demote transfer"),
        "VM placement": (
            *_commands("cluster.placement", "placement"),
            *_commands("cluster.platform", "platform"),
            *_commands("migration.balance", "balance"),
            *_commands("cluster.load", "load"),
        ),
        "High availability": (_HA,),
        "Disaster recovery": (
            *_commands("cluster.members", "backup locate resync"),
            _RECOVERY,
            *_commands("vm.deleted", "retention"),
        ),
    },
)
_OPERATION = _group(
    "operation",
    """Follow and cancel migrations, backups and other operations.

    An operation is a long-running task of the cluster, such as a migration, drain, backup, restore,
    restore drill or off-site run. A migration or drain continues after the command that started it
    has exited. A backup or restore does so only with --detach. See docs/guides/live-migration.md
    and docs/guides/backups.md.
    """,
    *_commands("migration.operation", "list show follow cancel resolve"),
)
_TOKEN = _group(
    "token",
    """Create and revoke API tokens.

    For tokens that let a host join the cluster, use 'blixard cluster token'. See
    docs/operations/access-control.md.
    """,
    *_commands("access.token", "create list sessions revoke"),
)
_CERT = _group(
    "cert",
    "Manage node and client certificates.",
    *_commands("cluster.cert", "show renew"),
    *_commands("access.client_cert", "create"),
)
_POLICY = _group(
    "policy",
    """Manage authorization policies.

    Policies are written in Cedar, and extend or restrict the built-in roles. See
    docs/operations/access-control.md.
    """,
    *_commands("access.policy", "list set check delete"),
)
_TENANT = _group(
    "tenant",
    "Show what a tenant owns, and plan its removal.",
    *_commands("access.tenant", "show plan-removal"),
)
_QUOTA = _group(
    "quota",
    "Limit the resources that each tenant can use.",
    *_commands("access.quota", "set get list remove"),
)
_NOTIFICATION = _group(
    "notification",
    """Manage notifications by mail and webhook.

    The cluster notifies each target of problems, failovers and failed backups. See
    docs/operations/notifications.md.
    """,
    *_commands("cluster.notification", "set-mail set-webhook list test delete"),
)
_AUDIT = _group(
    "audit", "Read and verify the audit log.", *_commands("access.audit", "list verify")
)
_TRANSPORT = _group(
    "transport",
    "Inspect the connections between nodes.",
    *_commands("cluster.transport", "status"),
)
_RELAY = Group(
    "relay",
    """Run a relay that connects nodes behind NAT.

    A relay forwards encrypted packets between nodes that cannot reach each other directly. The
    relay runs on a host that all nodes can reach, and needs no daemon. See docs/guides/nat.md.
    """,
    {"Commands": _commands("cluster.relay", "init run")},
    default="run",
)

ROOT = Group(
    "blixard",
    """Manage the VMs, images and nodes of a Blixard cluster.

    By default, blixard connects to the daemon on this host. Run 'blixard COMMAND -h' for the
    options and examples of a command. SSH reaches a VM on the network nat from the VM's host, and
    a VM on a bridge from your LAN.

    Examples:
        blixard image catalog
        blixard vm create web1 --image debian:13 --nic network=nat \\
        --ssh-key ~/.ssh/id_ed25519.pub
        blixard vm migrate web1 --to node2
    """,
    {
        "Virtual machines": (
            _VM,
            Command("console", "guest.console", "Attach to a VM's serial console."),
            _IMAGE,
            _POOL,
            _VOLUME,
            Command("space", "usage.space", "List the space that disks and snapshots use."),
            _UNUSED,
            _NETWORK,
            _SECURITY_GROUP,
            _DEVICE,
            _DEVICE_CLASS,
        ),
        "Cluster": (
            Command("status", "cluster.status", "Show the cluster's health and its problems."),
            Command("top", "usage.top", "Show the CPU, memory, disk and network usage."),
            Command("export", "cluster.playbook", "Print the cluster as an Ansible playbook."),
            _NODE,
            _CLUSTER,
            _OPERATION,
            _NOTIFICATION,
            _RELAY,
        ),
        "Access control": (
            Command("ui", "access.ui", "Print a link that signs you in to the web UI."),
            Command("whoami", "access.whoami", "Show your identity, role and permissions."),
            _TOKEN,
            _CERT,
            _POLICY,
            _TENANT,
            _QUOTA,
            _AUDIT,
        ),
        "Troubleshooting": (
            Command("doctor", "doctor.command", "Check whether this host can run a node."),
            Command("support", "cluster.support", "Save diagnostics of all nodes to an archive."),
            _TRANSPORT,
            Command("version", "cluster.status", "Show the version of this program."),
        ),
    },
)
