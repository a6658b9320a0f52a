"""The table of the release gate's results."""

from __future__ import annotations

import time
from collections.abc import Iterator, Mapping

from tests.release_gate.commits import has_product_changed
from tests.release_gate.plan import Plan
from tests.release_gate.record import History, Outcome

_ROW = "{:<15}{:<9}{:<18}{:<11}{:>7}{:>9}  {}".format


def has_passed(history: History) -> bool:
    """Return whether the last result of a stage is a pass, at whichever commit."""
    return history.result is not None and history.result.outcome is Outcome.PASSED


def is_outdated(history: History) -> bool:
    """Return whether the product has changed since the last result of a stage."""
    return history.result is not None and any(map(has_product_changed, history.result.commits))


def status_lines(plan: Plan, histories: Mapping[str, History]) -> Iterator[str]:
    """Yield each stage's last result, its failures, and a summary."""
    outdated = {name for name, history in histories.items() if is_outdated(history)}
    yield _ROW("stage", "result", "date", "product", "minutes", "planned", "commits")
    for name, history in histories.items():
        planned = plan.stages[name].minutes
        if result := history.result:
            outcome = "passed" if has_passed(history) else "FAILED"
            product = "changed" if name in outdated else "unchanged"
            minutes, commits = f"{result.seconds / 60:.1f}", " ".join(result.commits)
            yield _ROW(name, outcome, _date(result.ended_at), product, minutes, planned, commits)
        else:
            yield _ROW(name, "-", "-", "-", "-", planned, "-")
        yield from _details(name, history)
    passed = {name for name, history in histories.items() if has_passed(history)}
    yield (
        f"\n{len(passed)} of {len(histories)} stages have passed, "
        f"{len(passed - outdated)} of them on the current product"
    )


def _details(name: str, history: History) -> Iterator[str]:
    latest = history.latest
    for failure in history.failures():
        last = latest[failure.test]
        sequel = "" if last is failure else f", then {last.outcome} at {last.commit}"
        yield f"  {failure.outcome} at {failure.commit}{sequel}: {failure.test or name}"
    if history.is_unfinished:
        last = history.attempts[-1]
        count = len(history.passes(last.commit))
        yield f"  unfinished at {last.commit} since {_date(last.ended_at)}, passed tests: {count}"


def _date(timestamp: int) -> str:
    return time.strftime("%F %R", time.localtime(timestamp))
