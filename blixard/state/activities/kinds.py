"""The terms of the table of activities. The values are the labels in the manual."""

from __future__ import annotations

from enum import StrEnum


class Activity(StrEnum):
    """Long work on a VM. A VM can have several activities at once."""

    DELETION = "deletion"
    DRILL = "restore drill"
    LIVE_COPY = "live copy"
    HANDOVER = "handover"
    FAILOVER = "failover"
    RETURN = "return to an old disk"
    RESTORE = "restore"
    REBUILD = "rebuild"
    DISK_MOVE = "disk move"
    MIGRATION = "migration"
    CLONING = "creation as a clone"
    PLAIN_CLONE_SOURCE = "source of a plain clone"
    CLONE_SOURCE = "source of another clone"
    REVERT = "revert"
    SNAPSHOT = "snapshot creation or deletion"
    STREAMING = "image streaming"
    VERIFICATION = "verification after a failover"
    BACKUP = "backup"


EXCLUSIVE = (
    Activity.HANDOVER,
    Activity.FAILOVER,
    Activity.RETURN,
    Activity.RESTORE,
    Activity.REBUILD,
    Activity.DISK_MOVE,
    Activity.MIGRATION,
)
"""The activities that move or replace a VM's disks."""
CLONE_SOURCES = (Activity.PLAIN_CLONE_SOURCE, Activity.CLONE_SOURCE)
REMOTE_READS = (Activity.STREAMING, Activity.LIVE_COPY)
"""The activities during which the guest reads data that its node does not have yet."""
CHECKED_FIRST = (Activity.DRILL, Activity.LIVE_COPY)
"""The activities that `early_checks` looks for before the rule of a command runs."""


class Action(StrEnum):
    """What a caller or a control loop wants to do with a VM."""

    CHANGE = "stop, rename or relabel"
    START = "start"
    RECONFIGURE = "change hardware"
    GROW_ROOT_DISK = "grow the root disk"
    GROW_VOLUME = "grow a volume"
    CHANGE_VOLUMES = "attach or detach a volume"
    TRANSFER = "change the tenant"
    DELETE = "delete"
    TAKE_SNAPSHOT = "take a snapshot"
    DELETE_SNAPSHOT = "delete a snapshot"
    REVERT = "revert"
    CLONE = "clone"
    EXPORT = "export"
    BACK_UP = "back up"
    MIGRATE = "migrate"
    RESTORE = "restore in place"
    RESTORE_FENCED = "restore, with the host off"
    REBUILD = "rebuild"
    REPLACE_LOST_DISK = "replace a lost disk"
    UNDO_LIVE_RESTORE = "cancel a live restore in place"
    HAND_OVER = "hand over"
    FAIL_OVER = "fail over"
    FAIL_OVER_FENCED = "fail over, with the guest fenced"
    RETURN = "return to an old disk"
    RETURN_FENCED = "return to an old disk, with the host off"
    ASSIGN_ADDRESSES = "assign addresses"
    MOVE_DISK = "move a disk"
    REPLICATE = "replicate"
    DRAIN = "drain or rebalance"
    RESUME = "restart or resume after a fault"
    CHECK_DISKS = "check the disks for damage"
    FIND_LOSSES = "look for lost disks and firmware state"
    APPLY_CHANGE = "apply a change to the running guest"
    AUTOSTART = "start after a host boot"
    START_WITHOUT_QUORUM = "start without quorum"


class NodeActivity(StrEnum):
    """A lasting condition of a node. The recovery pause applies to all nodes."""

    CORDON = "cordon or drain"
    HOST_SHUTDOWN = "host shutdown"
    RECOVERY_PAUSE = "recovery pause"


class NodeAction(StrEnum):
    """What a caller or a control loop wants to do on a node."""

    PLACE_VM = "choose the node for a VM"
    RUN_VM = "accept or start a VM"
    DRILL = "run a restore drill"
    RUN_SCHEDULES = "run schedules and off-site copies"
    CLEAN_UP = "delete unused or expired data"


class Resource(StrEnum):
    """What an activity can reserve, so that nothing else deletes or creates the resource."""

    BACKUP = "the backup that is read"
    OLD_DISK = "the old disk"
    POOL = "the pools of the replaced disks"
    STAGING = "the staged files"
    VOLUME_FILE = "the files of the volumes"


class Disks(StrEnum):
    """The condition of a VM's own disks during an activity."""

    WHOLE = "whole"
    UNVERIFIED = "not verified yet"
    PENDING = "not in place yet"
    PARTIAL = "partly copied"


class Effect(StrEnum):
    """What an activity does to its VM. The VM's record alone must reveal such an activity."""

    REMOVES_VM = "removes the VM"
    DISCARDS_DISKS = "discards the current disks"
    CREATES_VOLUMES = "creates volumes"
    RELOCATES = "brings the VM to a node"
    FAILS_OVER = "is part of a failover"


class Fate(StrEnum):
    """What becomes of an activity when its host shuts down, or its node is removed."""

    RESUMES = "continues afterwards"
    CANCELLED = "is cancelled"
    FAILS = "fails unless it finishes first"
    ENDS = "ends"
