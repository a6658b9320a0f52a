"""The web UI with 10,000 VMs, and what open tabs and usage sampling cost a node.

Each case is a module of this package, and describes its own method.
"""

from __future__ import annotations

from collections.abc import Sequence
from importlib import import_module

from bench.report import CannotMeasure, Progress, Report

CASES = {"list": "bench.ui.vm_list", "tabs": "bench.ui.tabs", "sampling": "bench.ui.sampling"}
"""The module of each case. It is imported only if it runs, because it may need Playwright."""


def run(*, quick: bool, progress: Progress, cases: Sequence[str] = tuple(CASES)) -> Report:
    """Run the cases, and merge their reports."""
    try:
        modules = [import_module(CASES[case]) for case in cases]
    except ModuleNotFoundError as error:
        raise CannotMeasure(f"{error.name} is not installed. Run scripts/setup --dev") from error
    reports: list[Report] = [module.run(quick=quick, progress=progress) for module in modules]
    return Report(
        name="ui",
        runs=min(report.runs for report in reports),
        results={key: value for report in reports for key, value in report.results.items()},
        targets=tuple(target for report in reports for target in report.targets),
        versions={key: value for report in reports for key, value in report.versions.items()},
    )
