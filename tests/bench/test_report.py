"""The form of a benchmark's outcome."""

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
def test_a_target_holds_by_its_comparison(op: str, below: bool, equal: bool, above: bool) -> None:
    assert [target(value, op, 2).is_met for value in (1, 2, 3)] == [below, equal, above]


def test_what_is_no_comparison_is_refused() -> None:
    with pytest.raises(ValueError, match="'==' is not a comparison operator"):
        target(1, "==", 1)


def test_a_figure_that_is_no_number_never_holds_and_is_null() -> None:
    for op in ("<=", "<", ">=", ">"):
        assert not target(math.nan, op, 1).is_met
    report = Report(name="x", runs=1, results={"a": math.nan, "b": [math.inf, 1.0]})
    said = json.loads(json.dumps(report.as_dict(), allow_nan=False))
    assert said["results"] == {"a": None, "b": [None, 1.0]}


def test_the_object_has_the_agreed_keys() -> None:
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
