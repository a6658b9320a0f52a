"""Formats the cluster's problems."""

from __future__ import annotations

from collections import Counter
from itertools import groupby

from blixard.model.problem import Problem, Severity
from blixard.model.requests import ListProblemsReply

SHOWN_PER_KIND = 5
_INDENT = " " * len("critical  ")


def count_problems(reply: ListProblemsReply) -> str:
    """Format the number of problems by severity, as in ``1 critical, 2 warning``."""
    counts = Counter(problem.severity for problem in reply.problems)
    text = ", ".join(f"{counts[severity]} {severity}" for severity in Severity if counts[severity])
    omitted = sum(reply.omitted.values())
    return f"{text}, and {omitted} more" if omitted else text or "none"


def problem_list(reply: ListProblemsReply, *, show_all: bool) -> str:
    """Format the problems. Without `show_all`, only the first few of each kind are shown."""
    text = ""
    for (_, kind), group in groupby(reply.problems, lambda found: (found.severity, found.kind)):
        problems = list(group)
        shown = problems if show_all else problems[:SHOWN_PER_KIND]
        text += "".join(map(format_problem, shown))
        if hidden := len(problems) - len(shown):
            text += f"{_INDENT}and {hidden} more of the kind {kind}: blixard status --all\n"
    return text


def format_problem(problem: Problem) -> str:
    """Format a problem's summary, detail and remedy on separate lines."""
    detail = f"{_INDENT}{problem.detail}\n" if problem.detail else ""
    severity = problem.severity.ljust(len(_INDENT))
    return f"{severity}{problem.summary}\n{detail}{_INDENT}-> {problem.remedy}\n"
