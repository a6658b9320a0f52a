"""The Grafana dashboards use only metrics and labels that exist.

tests/system/lab/test_usage.py also runs each query in Prometheus.
"""

from __future__ import annotations

import re

import pytest

from tests.support.dashboards import DASHBOARDS, panel_queries, variable_queries
from tests.support.programs.daemon import ROOT

SCRAPE_LABELS = {"job", "instance"}
PROCESS_METRICS = ("cpu_seconds_total", "resident_memory_bytes", "start_time_seconds")


def documented_metrics() -> dict[str, tuple[str, set[str]]]:
    """Return the type and the labels of each series name in the generated metrics reference."""
    table = (ROOT / "docs/reference/metrics.md").read_text()
    metrics = {"up": ("gauge", SCRAPE_LABELS)}
    for name in PROCESS_METRICS:
        kind = "counter" if name.endswith("_total") else "gauge"
        metrics[f"blixard_process_{name}"] = (kind, SCRAPE_LABELS)
    for name, kind, labels in re.findall(r"^\| `(\w+)` \| (\w+) \| ([\w, ]*)\|", table, re.M):
        all_labels = SCRAPE_LABELS | set(re.findall(r"\w+", labels))
        if kind == "histogram":
            metrics[f"{name}_bucket"] = ("counter", all_labels | {"le"})
        else:
            metrics[name] = (kind, all_labels)
    return metrics


@pytest.mark.parametrize("name", ["cluster", "host", "vm"])
def test_queries_match_the_metrics_reference(name: str) -> None:
    dashboard, metrics = DASHBOARDS[name], documented_metrics()
    variables = list(variable_queries(dashboard))
    values = dict.fromkeys(("__rate_interval", *(query.title for query in variables)), "1m")
    for query in (*variables, *panel_queries(dashboard)):
        expression, available = query.with_values(values), set()
        selectors = re.findall(r"(rate\()?\b(blixard_\w+|up)\b(?:\{(.*?)\})?", expression)
        assert selectors, query
        for rate, metric, matchers in selectors:
            kind, labels = metrics[metric]
            assert bool(rate) == (kind == "counter"), query
            assert set(re.findall(r'(\w+)[=!~]+"', matchers)) <= labels, query
            assert query.title == "job" or "job=" in matchers, "a query must keep to one cluster"
            available |= labels
        grouped = re.findall(r"\b(?:by|on) \((\w+)\)", expression)
        assert {*query.labels, *grouped} <= available, query
