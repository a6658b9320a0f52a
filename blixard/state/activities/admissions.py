"""Declares, for each action, the activities during which it is refused, waits or is admitted.

The state's rules read this table, and refusals are stored. Changing an existing pair, or the order
of `refused`, therefore needs a new feature level.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Generic, TypeVar

from blixard.state.activities.kinds import (
    CLONE_SOURCES,
    EXCLUSIVE,
    REMOTE_READS,
    Action,
    Activity,
    NodeAction,
    NodeActivity,
)

T = TypeVar("T")


@dataclass(frozen=True, kw_only=True)
class Admission(Generic[T]):
    """One action's row. The first activity of `refused` that is in progress explains a refusal."""

    refused: tuple[T, ...] = ()
    waits: tuple[T, ...] = ()
    admitted: tuple[T, ...] = ()

    def refusing(self, activities: Iterable[T]) -> tuple[T, ...]:
        """Return `refused`, followed by each of the `activities` that the row does not declare."""
        declared = {*self.refused, *self.waits, *self.admitted}
        return (*self.refused, *(other for other in activities if other not in declared))


_A, _N = Activity, NodeActivity
_SNAPSHOT_WORK = (_A.REVERT, _A.SNAPSHOT)
_PLACING_DISKS = (
    _A.DISK_MOVE,
    _A.MIGRATION,
    _A.FAILOVER,
    _A.RETURN,
    _A.RESTORE,
    _A.REBUILD,
    _A.CLONING,
)
_BACKGROUND = (_A.STREAMING, _A.VERIFICATION, _A.BACKUP)

VM_ADMISSIONS: Mapping[Action, Admission[Activity]] = {
    Action.CHANGE: Admission(
        refused=(_A.DRILL, _A.DELETION),
        admitted=(
            _A.LIVE_COPY,
            *EXCLUSIVE,
            _A.CLONING,
            *CLONE_SOURCES,
            *_SNAPSHOT_WORK,
            *_BACKGROUND,
        ),
    ),
    Action.START: Admission(
        refused=(_A.DRILL, _A.DELETION, _A.PLAIN_CLONE_SOURCE),
        admitted=(
            _A.LIVE_COPY,
            *EXCLUSIVE,
            _A.CLONING,
            _A.CLONE_SOURCE,
            *_SNAPSHOT_WORK,
            *_BACKGROUND,
        ),
    ),
    Action.RECONFIGURE: Admission(
        refused=(_A.DRILL, _A.DELETION, *EXCLUSIVE),
        admitted=(_A.LIVE_COPY, _A.CLONING, *CLONE_SOURCES, *_SNAPSHOT_WORK, *_BACKGROUND),
    ),
    Action.GROW_ROOT_DISK: Admission(
        refused=(_A.DRILL, _A.LIVE_COPY, _A.DELETION, *CLONE_SOURCES, *EXCLUSIVE),
        admitted=(_A.CLONING, *_SNAPSHOT_WORK, *_BACKGROUND),
    ),
    Action.GROW_VOLUME: Admission(
        refused=(_A.LIVE_COPY, *EXCLUSIVE, _A.CLONE_SOURCE),
        admitted=(
            _A.DELETION,
            _A.DRILL,
            _A.CLONING,
            _A.PLAIN_CLONE_SOURCE,
            *_SNAPSHOT_WORK,
            *_BACKGROUND,
        ),
    ),
    Action.CHANGE_VOLUMES: Admission(
        refused=(_A.DRILL, _A.LIVE_COPY, _A.DELETION, *_SNAPSHOT_WORK, _A.CLONE_SOURCE, *EXCLUSIVE),
        admitted=(_A.CLONING, _A.PLAIN_CLONE_SOURCE, *_BACKGROUND),
    ),
    Action.TRANSFER: Admission(
        refused=(_A.DRILL, _A.LIVE_COPY, _A.DELETION, *EXCLUSIVE, _A.CLONING, *CLONE_SOURCES),
        admitted=(*_SNAPSHOT_WORK, *_BACKGROUND),
    ),
    Action.DELETE: Admission(
        refused=(_A.LIVE_COPY, *CLONE_SOURCES),
        admitted=(_A.DELETION, _A.DRILL, *EXCLUSIVE, _A.CLONING, *_SNAPSHOT_WORK, *_BACKGROUND),
    ),
    Action.TAKE_SNAPSHOT: Admission(
        refused=(_A.DRILL, _A.DELETION, *EXCLUSIVE, *CLONE_SOURCES),
        waits=REMOTE_READS,
        admitted=(_A.CLONING, *_SNAPSHOT_WORK, _A.VERIFICATION, _A.BACKUP),
    ),
    Action.DELETE_SNAPSHOT: Admission(
        refused=(_A.DELETION, *EXCLUSIVE, _A.CLONE_SOURCE),
        admitted=(
            _A.DRILL,
            _A.LIVE_COPY,
            _A.CLONING,
            _A.PLAIN_CLONE_SOURCE,
            *_SNAPSHOT_WORK,
            *_BACKGROUND,
        ),
    ),
    Action.REVERT: Admission(
        refused=(_A.DELETION, *EXCLUSIVE, _A.REVERT, *CLONE_SOURCES),
        admitted=(_A.DRILL, _A.LIVE_COPY, _A.CLONING, _A.SNAPSHOT, *_BACKGROUND),
    ),
    Action.CLONE: Admission(
        refused=(
            _A.DRILL,
            _A.DELETION,
            _A.MIGRATION,
            _A.CLONING,
            _A.RESTORE,
            _A.REBUILD,
            *_SNAPSHOT_WORK,
        ),
        waits=REMOTE_READS,
        admitted=(
            _A.HANDOVER,
            _A.FAILOVER,
            _A.RETURN,
            _A.DISK_MOVE,
            *CLONE_SOURCES,
            _A.VERIFICATION,
            _A.BACKUP,
        ),
    ),
    Action.EXPORT: Admission(
        refused=(_A.LIVE_COPY, *EXCLUSIVE, _A.DELETION, _A.CLONING, _A.REVERT),
        waits=(_A.STREAMING,),
        admitted=(_A.DRILL, *CLONE_SOURCES, _A.SNAPSHOT, _A.VERIFICATION, _A.BACKUP),
    ),
    Action.BACK_UP: Admission(
        refused=(_A.DRILL, _A.DELETION),
        waits=(*REMOTE_READS, _A.REBUILD, _A.DISK_MOVE, _A.MIGRATION),
        admitted=(
            _A.HANDOVER,
            _A.FAILOVER,
            _A.RETURN,
            _A.RESTORE,
            _A.CLONING,
            *CLONE_SOURCES,
            *_SNAPSHOT_WORK,
            _A.VERIFICATION,
            _A.BACKUP,
        ),
    ),
    Action.MIGRATE: Admission(
        refused=(_A.DELETION, _A.DRILL, _A.LIVE_COPY, *EXCLUSIVE, _A.CLONING, *CLONE_SOURCES),
        waits=(_A.STREAMING, _A.VERIFICATION),
        admitted=(*_SNAPSHOT_WORK, _A.BACKUP),
    ),
    Action.RESTORE: Admission(
        refused=(*EXCLUSIVE, *CLONE_SOURCES, _A.LIVE_COPY, _A.DRILL, _A.DELETION, _A.CLONING),
        admitted=(*_SNAPSHOT_WORK, *_BACKGROUND),
    ),
    Action.RESTORE_FENCED: Admission(
        admitted=(
            _A.DELETION,
            _A.DRILL,
            _A.LIVE_COPY,
            *EXCLUSIVE,
            _A.CLONING,
            *CLONE_SOURCES,
            *_SNAPSHOT_WORK,
            *_BACKGROUND,
        ),
    ),
    Action.REBUILD: Admission(
        refused=(
            _A.DRILL,
            _A.DELETION,
            _A.LIVE_COPY,
            *EXCLUSIVE,
            _A.CLONING,
            *CLONE_SOURCES,
            *_SNAPSHOT_WORK,
            *_BACKGROUND,
        ),
    ),
    Action.REPLACE_LOST_DISK: Admission(
        refused=(*EXCLUSIVE, _A.DELETION),
        admitted=(
            _A.DRILL,
            _A.LIVE_COPY,
            _A.CLONING,
            *CLONE_SOURCES,
            *_SNAPSHOT_WORK,
            *_BACKGROUND,
        ),
    ),
    Action.UNDO_LIVE_RESTORE: Admission(
        refused=(_A.DELETION, *CLONE_SOURCES, *EXCLUSIVE),
        admitted=(_A.DRILL, _A.LIVE_COPY, _A.CLONING, *_SNAPSHOT_WORK, *_BACKGROUND),
    ),
    Action.HAND_OVER: Admission(
        refused=(
            _A.DELETION,
            _A.HANDOVER,
            _A.RESTORE,
            _A.REBUILD,
            _A.DISK_MOVE,
            _A.MIGRATION,
            *CLONE_SOURCES,
        ),
        admitted=(
            _A.DRILL,
            _A.LIVE_COPY,
            _A.FAILOVER,
            _A.RETURN,
            _A.CLONING,
            *_SNAPSHOT_WORK,
            *_BACKGROUND,
        ),
    ),
    Action.FAIL_OVER: Admission(
        refused=(_A.DELETION, _A.LIVE_COPY, _A.MIGRATION, _A.REBUILD),
        admitted=(
            _A.DRILL,
            _A.HANDOVER,
            _A.FAILOVER,
            _A.RETURN,
            _A.RESTORE,
            _A.DISK_MOVE,
            _A.CLONING,
            *CLONE_SOURCES,
            *_SNAPSHOT_WORK,
            *_BACKGROUND,
        ),
    ),
    Action.FAIL_OVER_FENCED: Admission(
        refused=(_A.DELETION, _A.LIVE_COPY),
        admitted=(_A.DRILL, *EXCLUSIVE, _A.CLONING, *CLONE_SOURCES, *_SNAPSHOT_WORK, *_BACKGROUND),
    ),
    Action.RETURN: Admission(
        refused=(
            _A.DELETION,
            _A.LIVE_COPY,
            _A.MIGRATION,
            _A.HANDOVER,
            _A.RESTORE,
            _A.REBUILD,
            _A.DISK_MOVE,
            *CLONE_SOURCES,
        ),
        admitted=(_A.DRILL, _A.FAILOVER, _A.RETURN, _A.CLONING, *_SNAPSHOT_WORK, *_BACKGROUND),
    ),
    Action.RETURN_FENCED: Admission(
        refused=(_A.DELETION,),
        admitted=(
            _A.LIVE_COPY,
            _A.DRILL,
            *EXCLUSIVE,
            _A.CLONING,
            *CLONE_SOURCES,
            *_SNAPSHOT_WORK,
            *_BACKGROUND,
        ),
    ),
    Action.ASSIGN_ADDRESSES: Admission(
        refused=(_A.DELETION, *EXCLUSIVE),
        admitted=(
            _A.DRILL,
            _A.LIVE_COPY,
            _A.CLONING,
            *CLONE_SOURCES,
            *_SNAPSHOT_WORK,
            *_BACKGROUND,
        ),
    ),
    Action.MOVE_DISK: Admission(
        refused=(_A.DELETION,),
        waits=(
            _A.VERIFICATION,
            _A.CLONING,
            *EXCLUSIVE,
            *CLONE_SOURCES,
            *REMOTE_READS,
            *_SNAPSHOT_WORK,
        ),
        admitted=(_A.DRILL, _A.BACKUP),
    ),
    Action.REPLICATE: Admission(
        refused=(_A.DELETION,),
        waits=(_A.CLONING, *REMOTE_READS, _A.REVERT, *EXCLUSIVE, _A.VERIFICATION),
        admitted=(_A.DRILL, *CLONE_SOURCES, _A.SNAPSHOT, _A.BACKUP),
    ),
    Action.DRAIN: Admission(
        waits=(_A.LIVE_COPY, *EXCLUSIVE),
        admitted=(_A.DELETION, _A.DRILL, _A.CLONING, *CLONE_SOURCES, *_SNAPSHOT_WORK, *_BACKGROUND),
    ),
    Action.RESUME: Admission(
        waits=EXCLUSIVE,
        admitted=(
            _A.DELETION,
            _A.DRILL,
            _A.LIVE_COPY,
            _A.CLONING,
            *CLONE_SOURCES,
            *_SNAPSHOT_WORK,
            *_BACKGROUND,
        ),
    ),
    Action.CHECK_DISKS: Admission(
        waits=(_A.LIVE_COPY, *EXCLUSIVE),
        admitted=(_A.DELETION, _A.DRILL, _A.CLONING, *CLONE_SOURCES, *_SNAPSHOT_WORK, *_BACKGROUND),
    ),
    Action.FIND_LOSSES: Admission(
        waits=(_A.DELETION, *_PLACING_DISKS),
        admitted=(
            _A.DRILL,
            _A.LIVE_COPY,
            _A.HANDOVER,
            *CLONE_SOURCES,
            *_SNAPSHOT_WORK,
            *_BACKGROUND,
        ),
    ),
    Action.APPLY_CHANGE: Admission(
        waits=(_A.MIGRATION, _A.DISK_MOVE),
        admitted=(
            _A.DELETION,
            _A.DRILL,
            _A.LIVE_COPY,
            _A.HANDOVER,
            _A.FAILOVER,
            _A.RETURN,
            _A.RESTORE,
            _A.REBUILD,
            _A.CLONING,
            *CLONE_SOURCES,
            *_SNAPSHOT_WORK,
            *_BACKGROUND,
        ),
    ),
    Action.AUTOSTART: Admission(
        refused=(_A.DELETION, _A.CLONING),
        admitted=(
            _A.DRILL,
            _A.LIVE_COPY,
            *EXCLUSIVE,
            *CLONE_SOURCES,
            *_SNAPSHOT_WORK,
            *_BACKGROUND,
        ),
    ),
    Action.START_WITHOUT_QUORUM: Admission(
        refused=(_A.DELETION, *_PLACING_DISKS),
        admitted=(
            _A.DRILL,
            _A.LIVE_COPY,
            _A.HANDOVER,
            *CLONE_SOURCES,
            *_SNAPSHOT_WORK,
            *_BACKGROUND,
        ),
    ),
}

NODE_ADMISSIONS: Mapping[NodeAction, Admission[NodeActivity]] = {
    NodeAction.PLACE_VM: Admission(
        refused=(_N.CORDON, _N.HOST_SHUTDOWN), admitted=(_N.RECOVERY_PAUSE,)
    ),
    # A start that is requested during a shutdown is carried out after the boot.
    NodeAction.RUN_VM: Admission(
        refused=(_N.CORDON,), admitted=(_N.HOST_SHUTDOWN, _N.RECOVERY_PAUSE)
    ),
    NodeAction.DRILL: Admission(
        refused=(_N.CORDON, _N.HOST_SHUTDOWN), admitted=(_N.RECOVERY_PAUSE,)
    ),
    NodeAction.RUN_SCHEDULES: Admission(
        waits=(_N.RECOVERY_PAUSE,), admitted=(_N.CORDON, _N.HOST_SHUTDOWN)
    ),
    NodeAction.CLEAN_UP: Admission(
        waits=(_N.RECOVERY_PAUSE,), admitted=(_N.CORDON, _N.HOST_SHUTDOWN)
    ),
}
