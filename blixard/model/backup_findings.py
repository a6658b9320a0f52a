"""Derives a backup's verdict from the findings of its checks. Pure.

Findings are only ever added. The findings in a store, in its bucket and in the cluster state can
therefore be merged in any order.
"""

from __future__ import annotations

from collections.abc import Collection
from enum import StrEnum
from typing import NamedTuple

from blixard.model.drill import DrillResult
from blixard.model.recovery_point import PointVerdict


class FindingKind(StrEnum):
    """What a check has found. The values are part of the backup store's format."""

    SOURCE_UNVERIFIED = "source_unverified"
    SOURCE_VERIFIED = "source_verified"
    SOURCE_DAMAGED = "source_damaged"
    VERIFIED = "verified"
    DRILL_PASSED = "drill_passed"
    DRILL_FAILED = "drill_failed"
    RESTORE_FAILED = "restore_failed"  # a drill could not read the backup


_DRILLS = {FindingKind.DRILL_PASSED, FindingKind.DRILL_FAILED, FindingKind.RESTORE_FAILED}


class Finding(NamedTuple):
    """The result of one check of a backup."""

    at_ms: int
    kind: FindingKind

    @property
    def applies_to_copies(self) -> bool:
        """Whether the finding concerns the guest's data, and not the files in one store."""
        return self.kind not in {FindingKind.VERIFIED, FindingKind.RESTORE_FAILED}


def drill_finding(result: DrillResult) -> Finding:
    """Return the finding of a restore drill."""
    failure = FindingKind.DRILL_FAILED if result.restore_ms else FindingKind.RESTORE_FAILED
    return Finding(result.at_ms, FindingKind.DRILL_PASSED if result.passed else failure)


def verdict_of(findings: Collection[Finding], *, is_damaged: bool = False) -> PointVerdict:
    """Return a backup's verdict. Only the latest drill counts.

    A passed drill does not outweigh a damaged disk, because a guest can boot with corrupt data.

    :param is_damaged: whether the store is known to have lost some of the backup's data.
    """
    kinds = {finding.kind for finding in findings}
    drill = max((finding for finding in findings if finding.kind in _DRILLS), default=None)
    applies = {
        PointVerdict.DAMAGED: is_damaged,
        PointVerdict.SOURCE_DAMAGED: FindingKind.SOURCE_DAMAGED in kinds,
        PointVerdict.DRILL_FAILED: drill is not None and drill.kind is not FindingKind.DRILL_PASSED,
        PointVerdict.SOURCE_UNVERIFIED: FindingKind.SOURCE_UNVERIFIED in kinds
        and FindingKind.SOURCE_VERIFIED not in kinds,
        PointVerdict.DRILL_PASSED: drill is not None,
        PointVerdict.VERIFIED: FindingKind.VERIFIED in kinds,
    }
    return next((verdict for verdict in applies if applies[verdict]), PointVerdict.UNCHECKED)
