"""The commands that run between a state backup and its restore."""

from __future__ import annotations

from typing import NamedTuple


class Row(NamedTuple):
    """Commands on the running VM ``@``, which has the volume ``@-data``. ``~`` is a directory.

    `before` runs before the state backup, and `after` runs after it. `repeat` runs after the
    restore, and repeats the deletions that the manual leaves to the operator. Commands are
    separated by semicolons. A command that begins with ``!`` is a method of `Operator`.
    """

    after: str
    before: str = ""
    node: str = "node1"
    repeat: str = ""
    needs_raft: bool = False


class Table(NamedTuple):
    """Rows that share a cluster and a restore.

    :param calls: the changing RPCs that succeed in these rows, and not in those of `GUESTS`.
    :param reset: the settings that the rows change, and that the restore takes back.
    """

    rows: dict[str, Row]
    calls: str = ""
    reset: str = ""


_NEW = "--memory 64MiB --disk 2MiB --node node2"
_BACKUP, _STOP = "vm backup create @", "vm stop @ --force"
_DELETE = "vm delete @ --force --yes"
_PURGE = f"{_DELETE}; vm purge @ --yes"

_GUEST_ROWS = {
    "power": Row("vm start @; vm pause @; vm resume @; vm reset @; vm restart @", _STOP),
    "renamed": Row(f"{_STOP}; vm rename @ @-new; vm create @ --image tiny {_NEW}", node="node2"),
    "undeleted": Row("vm undelete @; vm start @; vm update @ --deletion-protection", _DELETE),
    "retained": Row(_DELETE),
    "recreated": Row(
        f"{_PURGE}; volume delete @-data --yes;"
        f"vm create @ --image tiny {_NEW} --volume @-data,size=1MiB",
        repeat="!follow_plan @",
    ),
    "volumes": Row(
        "volume create @-spare --size 1MiB; volume resize @-data --size 2MiB;"
        "vm update @ --disk 3MiB --volume @-extra,size=1MiB;"
        "vm create @-heir --image tiny --memory 64MiB --disk 2MiB --volume @-data"
    ),
    "snapshots": Row(
        "vm snapshot revert @ old --yes; vm snapshot delete @ old --yes; vm snapshot create @ new;"
        "vm clone @ @-clone --start",
        "vm snapshot create @ old",
    ),
    "moved": Row(
        "!make_directory ~/local; pool create local --path ~/local --plain-directory;"
        "vm update @ --pool local; volume move @-data --pool shared"
    ),
    "migrated": Row("vm migrate @ --to node2"),
    "shared": Row(
        "vm migrate @ --to node2", "vm update @ --pool shared; volume move @-data --pool shared"
    ),
    "swapped": Row("!replicate @; vm migrate @ --to node1", node="node2"),
    "restored": Row(
        f"{_BACKUP}; {_STOP}; vm backup restore @ --replace --yes --start;"
        "vm backup restore @ --name @-live --live; vm backup restore-disk @ --to @-rescue"
    ),
    "blank": Row(f"{_STOP}; !lose_volume @; vm recreate-disk @ --volume @-data --yes"),
    "connected": Row(
        "image import ~/other.img --name other --version 1; image pin other:1 all;"
        "network create back --subnet 10.20.0.0/24; security-group create web;"
        "device-class create dongle --bus usb --id 0529:0001;"
        f"vm create @-new --image other {_NEW} --nic network=back --security-group web;"
        "quota set acme --vms 2; quota remove former; policy set new ~/policy; "
        "policy delete former --yes; cluster retention --keep 2d; !apply @",
        "quota set former --vms 1; policy set former ~/policy",
    ),
    "rebuilt": Row(f"{_STOP}; vm rebuild @ --image other:1; vm start @"),
    "failed-over": Row("!fail_over @", "!replicate @", node="node3"),
    "returned": Row(
        "!fail_over @; !return_to_old_disk @; !delete_old_disk @; node drain node3",
        "!replicate @",
        node="node3",
    ),
}
GUESTS = Table(_GUEST_ROWS, reset="cordons")

_IMPORT_IMAGE = "image import ~/other.img --name @ --version 1"
_DELETIONS = (
    "image delete @:1; pool delete @; network delete @; security-group delete @;"
    "device-class delete @; volume delete @"
)
_SCHEDULE = "--label backup=never --every 1d"

RESOURCES = Table(
    {
        "copied": Row(
            f"{_STOP}; vm export @ ~/@.tar; vm import ~/@.tar --name @-imported --start;"
            "!add_foreign_domain @; vm adopt @ --name @-adopted --start",
            "vm update @ --no-volumes",
        ),
        "orphans": Row("!adopt_orphan @; !use_unused_data @; !use_trash @"),
        "unused": Row(
            _DELETIONS,
            f"{_IMPORT_IMAGE}; !make_directory ~/@; pool create @ --path ~/@ --plain-directory;"
            "network create @ --subnet 10.20.0.0/24; security-group create @;"
            "device-class create @ --bus usb --id 0529:0001; volume create @ --size 1MiB",
            repeat=f"{_DELETIONS.replace('delete', 'show')}; {_DELETIONS}",
        ),
        "backups": Row(
            f"{_BACKUP}; vm backup verify @; vm backup drill @; !delete_oldest_backup @;"
            f"vm backup init nas; vm backup schedule set new {_SCHEDULE};"
            "vm backup schedule prune former; vm backup schedule delete former",
            f"{_BACKUP}; vm backup schedule set former {_SCHEDULE}",
        ),
        "emptied": Row(
            f"{_STOP}; !empty_pool @; pool accept-empty @ --yes;"
            "vm backup restore @ --replace --yes --start",
            "!make_directory ~/@; pool create @ --path ~/@ --plain-directory --shared;"
            f"vm update @ --pool @; {_BACKUP}",
        ),
        "access": Row(
            "token revoke former; token create --name new --role viewer; !replace_enrolment;"
            "node lock renew alice; node lock release alice; node lock acquire bob",
            "token create --name former --role admin; cluster token create;"
            "node lock acquire alice --ttl 1h",
        ),
        "rules": Row(
            "cluster placement --memory-overcommit 1.2; image rules --unused-days 30;"
            "node uncordon node3; node cordon node2",
            "node cordon node3",
        ),
    },
    calls="""
        ImportVm AdoptVm AdoptUnusedData DeleteUnusedData AcceptEmptyPool
        DeleteVmImage DeletePool DeleteNetwork DeleteSecurityGroup DeleteDeviceClass
        VerifyVmBackups DrillVmBackup DeleteVmBackups InitVmBackupStore SetBackupSchedule
        PruneBackupSchedule DeleteBackupSchedule CreateToken RevokeToken CreateEnrolment
        RevokeEnrolment AcquireMaintenanceLock RenewMaintenanceLock ReleaseMaintenanceLock
        SetPlacementRules SetImageRules CordonNode UncordonNode
    """,
    reset="schedules placement_rules image_rules cordons",
)

OPERATIONS = Table(
    {
        "cancelled": Row(f"!cancel_migration @; {_STOP}; !cancel_live_restore @", _BACKUP),
        "resolved": Row("!resolve_migration @", node="node3"),
        "returned": Row("node return node2 --uncordon", "node drain node2", node="node2"),
        "lost-pool": Row(
            f"{_STOP}; !lose_pool @; cluster recovery pause;"
            "cluster recovery restore-vms --lost-pool @; cluster recovery resume; vm start @",
            "!make_directory ~/@; pool create @ --path ~/@ --plain-directory --shared;"
            f"vm update @ --pool @; {_BACKUP}",
            repeat="pool show @; pool delete @",
        ),
        "balanced": Row("!balance @"),
        "upgraded": Row(
            f"!upgrade_qemu; cluster platform --raise; vm create @-new --image tiny {_NEW}"
        ),
    },
    calls="""
        CancelOperation CancelLiveCopy ResolveOperation ReturnVms SetRestorePause DeclareLost
        BalanceCluster RaisePlatform
    """,
    reset="cordons",
)

MEMBERS = Table(
    {
        "removed": Row(
            "cert renew node4; cluster remove node4",
            "!join node4",
            repeat="node show node4; cluster remove node4",
        ),
        "left": Row("!leave node4", needs_raft=True),
        "joined": Row("!stop node4; !join node5; vm migrate @ --to node5"),
        "voters": Row(
            "cluster demote node3; cluster promote node2; cluster promote node3; !locate node2;"
            "cluster resync node3 --from node1"
        ),
        "leader": Row("cluster transfer node2", needs_raft=True),
        "alone": Row("!start_alone @"),
        "armed": Row(
            "!replicate @; !arm @; !forward_renewal; cluster ha end-wait; cluster ha disarm",
            node="node2",
        ),
    },
    calls="""
        RenewMemberCertificate RenewCertificate RemoveMember LeaveCluster EnterCluster JoinCluster
        SetMemberRole LocateMember ResyncState TransferLeadership StartVmAlone RenewLease
        EndFailoverWait SetHaArmed
    """,
)

SERVERS = Table(
    {
        "guest": Row(
            "vm cp ~/policy @:/tmp/file; vm cp @:/tmp/file ~/copy; !open_sessions @",
            f"{_STOP}; vm update @ --graphics vnc; vm start @",
        ),
        "images": Row(
            "!cancel_transfer @; !import_on_node @; image verify @:1; image prefetch @:1 node2;"
            "image drop @:1 --node node2; image share @:2 --replicas 2;"
            f"vm create @-new --image @:2 {_NEW}"
        ),
        "offsite": Row(
            f"!make_file_system @; {_BACKUP};"
            "vm backup restore-file @ /etc/hosts --disk @-data --to ~/hosts;"
            "vm backup offsite run far; vm backup offsite set far --pause;"
            "vm backup offsite delete far",
            "!add_bucket far; vm backup init far; vm backup offsite set far --allow-unencrypted",
        ),
        "monitoring": Row(
            "!set_bmc node2; node bmc check node2; node bmc delete node1; !add_webhook new;"
            "notification test new; notification delete former",
            "!start_bmcs; !set_bmc node1; !add_webhook former",
        ),
    },
    calls="""
        ExecInVm CopyToVm CopyFromVm OpenVmConsole OpenVmDisplay CreateSignInLink
        GetNodeDiagnostics CancelImageTransfer ShareVmImage FetchVmImage ApplyVmImage VerifyVmImage
        PrefetchVmImage DropVmImageCopy ReplicateVmImage ReadVmBackupFile StartOffsiteCopy
        SetOffsiteCopy DeleteOffsiteCopy SetNodeBmc CheckNodeBmc DeleteNodeBmc
        SetNotificationTarget SendTestNotification DeleteNotificationTarget
    """,
    reset="offsite_copies bmcs notifications",
)
"""These rows need real servers and programs, and cannot run in virtual time."""

TABLES = {
    "guests": GUESTS,
    "resources": RESOURCES,
    "operations": OPERATIONS,
    "members": MEMBERS,
    "servers": SERVERS,
}

NOT_ON_ETCD = {
    "TransferLeadership": "the engine does not support the call",
    "EnterCluster": "the engine refuses the call, because the settings determine the cluster",
    "LeaveCluster": "the engine refuses the call, because the settings determine the cluster",
}
