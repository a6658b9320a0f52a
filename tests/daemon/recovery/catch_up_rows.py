"""The commands that run between a state backup and its restore."""

from __future__ import annotations

from typing import NamedTuple


class Row(NamedTuple):
    """Commands on the running VM ``@``, which has the volume ``@-data``. ``~`` is a directory.

    `before` runs before the state backup, and `after` runs after it. Commands are separated by
    semicolons. A command that begins with ``!`` is a method of the test's `Operator`.
    """

    after: str
    before: str = ""
    node: str = "node1"


_NEW = "--memory 64MiB --disk 2MiB --node node2"
_BACKUP, _STOP = "vm backup create @", "vm stop @ --force"
_DELETE = "vm delete @ --force --yes"
_PURGE = f"{_DELETE}; vm purge @ --yes"

ROWS = {
    "power": Row("vm start @; vm pause @; vm resume @; vm reset @; vm restart @", _STOP),
    "renamed": Row(f"{_STOP}; vm rename @ @-new; vm create @ --image tiny {_NEW}", node="node2"),
    "undeleted": Row("vm undelete @; vm start @; vm update @ --deletion-protection", _DELETE),
    "retained": Row(_DELETE),
    "recreated": Row(
        f"{_PURGE}; volume delete @-data --yes;"
        f"vm create @ --image tiny {_NEW} --volume @-data,size=1MiB"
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

WITHOUT_ROW = {
    "the call changes neither a record nor a disk": (
        "ExecInVm CopyToVm CopyFromVm OpenVmConsole OpenVmDisplay ReadVmBackupFile CheckVmDisks "
        "GetNodeDiagnostics VerifyVmImage SendTestNotification CancelImageTransfer StartVmAlone "
        "AdmitMigration TransferLeadership ResyncState RenewLease"
    ),
    "the call changes a store or a bucket, which a state restore leaves alone": (
        "VerifyVmBackups DeleteVmBackups InitVmBackupStore PruneBackupSchedule StartOffsiteCopy "
        "DrillVmBackup"
    ),
    "the trash has no records in the state": "AddToTrash PurgeTrash RestoreFromTrash",
    "a state restore resets credentials, membership and locks": (
        "CreateToken RevokeToken CreateSignInLink CreateEnrolment RevokeEnrolment JoinCluster "
        "EnterCluster LeaveCluster RenewCertificate RenewMemberCertificate SetMemberRole "
        "LocateMember AcquireMaintenanceLock RenewMaintenanceLock ReleaseMaintenanceLock "
        "SetHaArmed EndFailoverWait SetRestorePause DeclareLost"
    ),
    "no data describes the setting, which returns to its value in the state backup": (
        "SetPlacementRules SetImageRules SetBackupSchedule DeleteBackupSchedule SetOffsiteCopy "
        "DeleteOffsiteCopy SetNodeBmc DeleteNodeBmc CheckNodeBmc CordonNode UncordonNode "
        "SetNotificationTarget DeleteNotificationTarget"
    ),
    "the call deletes an unused record, which comes back": (
        "DeleteVmImage DropVmImageCopy DeletePool DeleteNetwork DeleteSecurityGroup "
        "DeleteDeviceClass RemoveMember DiscardForeignDomain"
    ),
    "the call writes the same kind of record as a row": (
        "ShareVmImage FetchVmImage ApplyVmImage PrefetchVmImage ReplicateVmImage RaisePlatform "
        "ImportVm AdoptVm AdoptDisk ReturnVms BalanceCluster"
    ),
    "the call needs work in progress, which the cluster simulation has": (
        "CancelOperation ResolveOperation CancelLiveCopy"
    ),
}
"""The names of the other changing RPCs, by reason."""
