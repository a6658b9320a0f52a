"""The rules for capture markers and rolled-back disks refuse a node's outdated findings."""

from __future__ import annotations

from msgspec.structs import replace

from blixard.model.errors import Code
from blixard.model.replicated.rollbacks import (
    Captures,
    KeepRolledBackDisks,
    MarkedDisk,
    RecordCaptures,
    ReportRollback,
    Rollback,
)
from tests.support.clusters.records import refusal, state_with, vm

ROOT_DISK = (MarkedDisk("web"),)


def test_markers_of_an_earlier_run_permit_are_refused() -> None:
    state = state_with(vm(epoch=2))
    assert refusal(state, RecordCaptures("web", Captures(2, 100, ROOT_DISK))) is None
    assert refusal(state, RecordCaptures("web", Captures(1, 100, ROOT_DISK))) is Code.CONFLICT


def test_report_about_replaced_or_moved_disks_is_refused() -> None:
    state = state_with(vm(revision=2))
    report = ReportRollback("web", 2, ROOT_DISK, Rollback(("",), 100, 200))
    assert refusal(state, report) is None
    assert refusal(state, replace(report, revision=1)) is Code.CONFLICT
    assert refusal(state, replace(report, disks=(MarkedDisk("web", "nas"),))) is Code.CONFLICT


def test_only_rolled_back_disks_can_be_kept() -> None:
    keep = KeepRolledBackDisks("web")
    assert refusal(state_with(vm(rollback=Rollback(("",), 100, 200))), keep) is None
    assert refusal(state_with(vm()), keep) is Code.FAILED_PRECONDITION
