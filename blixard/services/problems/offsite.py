"""Finds the problems of off-site copies. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from blixard.model.problem import Problem, ProblemKind, Severity
from blixard.scheduler.backup.offsite import offsite_status
from blixard.services.problems.facts import Facts


def failing_copies(facts: Facts) -> Iterator[Problem]:
    """Report each off-site copy whose last run has failed, or that is overdue."""
    if facts.state.restore_pause:
        return
    for name, record in facts.state.offsite_copies.items():
        run, spec = record.run, record.spec
        # `failures` also covers a running retry, during which the problem must not clear.
        if spec.paused or not (run.failures or offsite_status(record, facts.now_ms).overdue):
            continue
        if run.failures:
            detail = run.message
        elif run.is_running:
            detail = f"the run on {run.node} has not finished"
        else:
            detail = f"no node that has store {spec.store} and bucket {name} has started a run"
        yield Problem(
            kind=ProblemKind.OFFSITE_COPY_FAILING,
            subject=f"offsite-copy/{name}",
            severity=Severity.WARNING,
            summary=f"off-site copy {name} has failed or is overdue",
            detail=detail,
            remedy=f"remove the cause, and retry with 'blixard vm backup offsite run {name}'",
        )
