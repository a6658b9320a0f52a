"""Finds the stored policies that cannot be compiled. Does no I/O."""

from __future__ import annotations

from collections.abc import Iterator

from blixard.model.problem import Problem, ProblemKind, Severity
from blixard.security import cedar
from blixard.services.problems.facts import Facts


def unusable(facts: Facts) -> Iterator[Problem]:
    """Report each policy that makes the nodes refuse all callers to which policies apply."""
    for record in facts.state.policies.values():
        if error := cedar.compile_error(record.text):
            yield Problem(
                kind=ProblemKind.POLICY_UNUSABLE,
                subject=f"policy/{record.name}",
                severity=Severity.CRITICAL,
                summary=f"policy {record.name} cannot be compiled, so only calls on a node's Unix "
                "socket are served",
                detail=error,
                remedy="on a node, store a corrected text under the same name, or run "
                f"'blixard policy delete {record.name}'",
            )
