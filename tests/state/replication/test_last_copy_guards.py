"""When a replica or an old disk on n2 may be the last good copy of a VM on n1."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from blixard.model.replicated.records import VmRecord, VmReport
from blixard.model.restore_pause import RestorePause
from blixard.model.verification import VerificationRecord, VerificationState
from blixard.model.vm import VmState
from blixard.model.volume import VolumeReport, VolumeState
from blixard.state.replay_levels import OLD_DISK_RETURN_LEVEL
from blixard.state.replication import last_copies
from tests.support.clusters.records import (
    ROOT_DAMAGE,
    old_disk,
    recovery,
    replica,
    state_with,
    unreachable,
    vm,
    volume,
)

FAILED = VmReport(state=VmState.FAILED)
VERIFYING = recovery(verification=VerificationRecord())
CORRUPT = recovery(verification=VerificationRecord(VerificationState.DAMAGED, damage=ROOT_DAMAGE))
FAILED_VOLUME = volume(report=VolumeReport(state=VolumeState.FAILED))


def has_last_copy(*records: object, **fields: Any) -> bool:
    return "web" in last_copies.vms_with_last_replica_on(state_with(*records, **fields), "n2")


def is_old_disk_needed(*records: object, **fields: Any) -> bool:
    state = state_with(old_disk(), *records, **fields)
    return last_copies.is_needed(state, state.old_disks["old"])


@pytest.mark.parametrize(
    ("web", "others", "is_at_risk"),
    [
        pytest.param(vm("web", "data"), [volume()], False, id="healthy"),
        pytest.param(vm(report=FAILED, deleting=True), [], False, id="being deleted"),
        pytest.param(vm(), [unreachable("n1")], True, id="unreachable"),
        pytest.param(vm(disk_damage=ROOT_DAMAGE), [], True, id="damaged"),
        pytest.param(vm(report=FAILED), [], True, id="failed"),
        pytest.param(vm(recovery=recovery(awaits_takeover=True)), [], True, id="failing over"),
        pytest.param(vm(recovery=VERIFYING), [], True, id="unverified"),
        pytest.param(vm("web", "data"), [FAILED_VOLUME], True, id="failed volume"),
    ],
)
def test_copy_is_needed_while_the_disks_are_at_risk(
    web: VmRecord, others: list[object], is_at_risk: bool
) -> None:
    assert has_last_copy(replace(web, standbys=(replica(),)), *others) is is_at_risk
    assert has_last_copy(web, old_disk(), *others) is is_at_risk
    assert is_old_disk_needed(web, *others) is is_at_risk


@pytest.mark.parametrize(
    ("substitute", "others", "is_needed"),
    [
        pytest.param(replica("n3"), [], False, id="as new"),
        pytest.param(replica("n3", taken_at_ms=99), [], True, id="older"),
        pytest.param(replica("n3", checkpoint=""), [], True, id="incomplete"),
        pytest.param(replica("n3"), [unreachable("n3")], True, id="unreachable"),
        pytest.param(replica("n1"), [], True, id="on the VM's node"),
    ],
)
def test_only_an_equal_replica_is_a_substitute(
    substitute: object, others: list[object], is_needed: bool
) -> None:
    assert has_last_copy(vm(report=FAILED, standbys=(replica(), substitute)), *others) is is_needed
    web = vm(report=FAILED, standbys=(substitute,))
    assert has_last_copy(web, old_disk(), *others) is is_needed
    assert is_old_disk_needed(web, *others) is is_needed


@pytest.mark.parametrize(
    "failover", [CORRUPT, recovery(awaits_takeover=True)], ids=["corrupt", "unfinished"]
)
def test_old_disk_counts_despite_a_replica_after_a_doubtful_failover(failover: object) -> None:
    web = vm(recovery=failover, standbys=(replica("n3"),))
    of_other_vms = [old_disk(id=f"other{n}", vm="gone") for n in range(20)]
    assert has_last_copy(web, old_disk(), *of_other_vms)
    assert not has_last_copy(web, old_disk(deleting=True))
    assert not has_last_copy(web, old_disk(node="n3"))
    assert not has_last_copy(replace(web, deleting=True), old_disk())


def test_old_disk_is_needed_despite_a_replica_of_unverified_disks() -> None:
    assert is_old_disk_needed(vm(recovery=VERIFYING, standbys=(replica("n3"),)))


def test_copies_on_the_vms_own_node_are_not_listed() -> None:
    assert not has_last_copy(vm(node="n2", recovery=CORRUPT, standbys=(replica(),)), old_disk())


def test_old_disk_that_is_given_up_or_has_no_root_disk_does_not_count() -> None:
    assert not has_last_copy(vm(report=FAILED), old_disk(data_lost=True))
    assert not has_last_copy(vm(report=FAILED), old_disk(paths=("/data/volumes/old/data.qcow2",)))


def test_old_disk_of_an_unknown_vm_is_needed_only_after_a_state_restore() -> None:
    assert not is_old_disk_needed()
    assert is_old_disk_needed(restore_pause=RestorePause())


def test_old_disk_counts_from_the_feature_level_that_can_return_to_it() -> None:
    assert has_last_copy(vm(report=FAILED), old_disk(), level=OLD_DISK_RETURN_LEVEL)
    assert not has_last_copy(vm(report=FAILED), old_disk(), level=OLD_DISK_RETURN_LEVEL - 1)
