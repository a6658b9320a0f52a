"""The deletion gate's decision, for every combination of cause and evidence."""

from __future__ import annotations

from itertools import product

import pytest
from msgspec.structs import replace

from blixard.model.replicated.commands import FEATURE_LEVEL
from blixard.reconcile.deletion.rules import Cause, Evidence, Verdict, decide
from blixard.state.cluster import ClusterState
from blixard.state.nodes.restore_pause import new_pause

CURRENT = ClusterState(level=FEATURE_LEVEL)
PAUSED = replace(CURRENT, restore_pause=new_pause(CURRENT, 1))


@pytest.mark.parametrize(
    ("state", "evidence", "results"),
    [
        # The causes: ordered, overwrite, expired, unrecorded, obstructing, forgotten, discarded.
        (CURRENT, Evidence(), "delete delete delete trash trash trash delete"),
        (CURRENT, Evidence(has_disks=False), "delete delete delete delete delete delete delete"),
        (CURRENT, Evidence(is_newer=True), "newer newer newer newer newer newer trash"),
        (CURRENT, Evidence(False, is_newer=True), "newer newer newer newer delete newer trash"),
        (CURRENT, Evidence(is_unknown=True), "delete delete delete unknown unknown trash delete"),
        (CURRENT, Evidence(is_restored=True), "delete delete keep keep keep keep delete"),
        (PAUSED, Evidence(), "delete delete wait wait trash trash delete"),
    ],
)
def test_decision(state: ClusterState, evidence: Evidence, results: str) -> None:
    assert [decide(state, "n1", cause, evidence).name.lower() for cause in Cause] == results.split()


def test_data_in_use_always_stays_and_newer_disks_are_never_deleted() -> None:
    all_evidence = map(Evidence._make, product((False, True), repeat=len(Evidence._fields)))
    for evidence, state, cause in product(all_evidence, (CURRENT, PAUSED), Cause):
        result = decide(state, "n1", cause, evidence)
        assert not (evidence.is_in_use and result in {Verdict.DELETE, Verdict.TRASH})
        assert not (evidence.is_newer and evidence.has_disks and result is Verdict.DELETE)
