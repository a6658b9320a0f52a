"""The restored state of a backup that version 0.16.0 took at any moment of a recorded history."""

from __future__ import annotations

import base64
from pathlib import Path

import pytest

from blixard.model.errors import Code
from blixard.model.replicated import commands as c
from blixard.model.restore_pause import PrepareRestoredState, SetRestorePause
from blixard.state import codec
from blixard.state.apply import ApplyResult, apply
from blixard.state.cluster import ClusterState
from blixard.state.feature_levels import with_level
from blixard.state.nodes.state_backup import pack, unpack
from blixard.state.nodes.state_restore import EPOCH_MARGIN, restored
from blixard.state.pools.disks import disks_of
from blixard.state.replay_levels import RESTORE_PAUSE_LEVEL

HISTORY = Path(__file__).parents[1] / "recorded-history-20.txt"


def pending_work(state: ClusterState) -> set[str]:
    found = set()
    for vm in state.vms.values():
        locations = [disk.location for disk in disks_of(state, vm)]
        kinds = {
            "migration": vm.moving,
            "revert": vm.reverting_to,
            "clone": vm.clone_of,
            "restore": vm.restoring,
            "power request": not vm.settled,
            "disk move": any(location.target is not None for location in locations),
            "obsolete disk": any(location.obsolete is not None for location in locations),
        }
        found |= {kind for kind, is_pending in kinds.items() if is_pending}
    return found


def outside_resources(state: ClusterState) -> set[str]:
    kinds = {
        "pool": state.pools,
        "shared disk": any(vm.location.is_shared for vm in state.vms.values()),
        "BMC": state.bmcs,
        "notification target": state.notifications.targets,
    }
    return {kind for kind, exists in kinds.items() if exists}


@pytest.fixture(scope="module")
def backups() -> dict[str, ClusterState]:
    """The first state with each kind of pending work or outside resource."""
    state, found = ClusterState(), dict[str, ClusterState]()
    for line in HISTORY.read_text().splitlines()[:-1]:
        state = apply(state, c.decode(base64.b64decode(line.split()[1]))).state
        for kind in (pending_work(state) | outside_resources(state)) - found.keys():
            found[kind] = unpack(pack(state))
    assert len(found) == 11, sorted(found)
    return found


def resume(state: ClusterState) -> ApplyResult:
    body = SetRestorePause(paused=False)
    return apply(
        state, c.Command(level=state.level, at_ms=state.clock_ms, proposer="n1", body=body)
    )


def test_restored_state_is_paused_and_repeats_no_work(backups: dict[str, ClusterState]) -> None:
    for backup in backups.values():
        state = codec.decode(codec.encode(restored(backup)))
        assert state.restore_pause is not None
        assert state.restore_pause.state_at_ms == backup.clock_ms
        assert state.level == RESTORE_PAUSE_LEVEL
        assert not pending_work(state)
        assert set(state.vms) == set(backup.vms)
        assert outside_resources(state) == outside_resources(backup)
        assert resume(state).state.restore_pause is None


def test_shared_vm_gets_an_epoch_above_those_that_it_had_after_the_backup(
    backups: dict[str, ClusterState],
) -> None:
    backup = backups["shared disk"]
    for uuid, vm in restored(backup).vms.items():
        increase = vm.permit_epoch - backup.vms[uuid].permit_epoch
        assert increase == (EPOCH_MARGIN if vm.location.is_shared else 0)


def test_rehearsal_is_isolated_for_good(backups: dict[str, ClusterState]) -> None:
    for backup in backups.values():
        state = restored(backup, rehearsal=True)
        assert not outside_resources(state)
        assert set(state.vms) == set(backup.vms)
        assert resume(state).outcome.code is Code.FAILED_PRECONDITION
        assert restored(unpack(pack(state))).is_rehearsal


def test_restore_of_etcd_repeats_no_work(backups: dict[str, ClusterState]) -> None:
    for backup in backups.values():
        body = PrepareRestoredState(state_at_ms=backup.clock_ms)
        command = c.Command(level=22, at_ms=backup.clock_ms + 1, proposer="n1", body=body)
        applied = apply(with_level(backup, 22), command).state
        state = codec.decode(codec.encode(applied))
        assert not pending_work(state)
        assert state.restore_pause == restored(backup).restore_pause
        assert not state.leases and not state.enrolments
        assert state.incarnation > backup.incarnation
        assert set(state.restore_unacknowledged_by) == set(state.members) == set(backup.members)
