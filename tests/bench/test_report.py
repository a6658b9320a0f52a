"""Tests the targets and the JSON format of a benchmark report."""

from __future__ import annotations

import json
import math

import pytest

from bench.report import Report, Target


def target(value: float, op: str, wanted: float) -> Target:
    return Target(what="seconds", value=value, op=op, target=wanted)


@pytest.mark.parametrize(
    ("op", "below", "equal", "above"),
    [
        ("<=", True, True, False),
        ("<", True, False, False),
        (">=", False, True, True),
        (">", False, False, True),
    ],
)
def test_a_target_is_evaluated_with_its_operator(
    op: str, below: bool, equal: bool, above: bool
) -> None:
    assert [target(value, op, 2).is_met for value in (1, 2, 3)] == [below, equal, above]


def test_an_unknown_operator_is_rejected() -> None:
    with pytest.raises(ValueError, match="'==' is not a comparison operator"):
        target(1, "==", 1)


def test_nan_misses_its_target_and_is_encoded_as_null() -> None:
    for op in ("<=", "<", ">=", ">"):
        assert not target(math.nan, op, 1).is_met
    report = Report(name="x", runs=1, results={"a": math.nan, "b": [math.inf, 1.0]})
    said = json.loads(json.dumps(report.as_dict(), allow_nan=False))
    assert said["results"] == {"a": None, "b": [None, 1.0]}


def test_the_json_report_has_the_expected_keys() -> None:
    report = Report(
        name="x",
        runs=3,
        versions={"peer": "missing: not installed"},
        results={"ours_seconds": 0.123456789},
        targets=(target(0.5, "<=", 1.5),),
    )
    said = report.as_dict()
    assert list(said) == ["name", "versions", "runs", "results", "targets"]
    assert said["versions"].keys() == {"blixard", "python", "kernel", "peer"}
    assert said["results"] == {"ours_seconds": 0.1235}
    assert said["targets"] == [
        {"what": "seconds", "value": 0.5, "op": "<=", "target": 1.5, "holds": True}
    ]
