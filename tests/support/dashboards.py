"""Reads the queries of the Grafana dashboards in docs/examples/grafana."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping
from string import Template
from typing import Any, NamedTuple

from tests.support.programs.daemon import ROOT

DASHBOARDS: Mapping[str, Any] = {
    path.stem: json.loads(path.read_text())
    for path in sorted((ROOT / "docs/examples/grafana").glob("*.json"))
}
_LABEL_VALUES = re.compile(r"label_values\((?P<selector>.+), (?P<label>\w+)\)")


class Query(NamedTuple):
    """A query of a panel or a variable. Grafana reads `labels` from the result."""

    title: str
    expression: str
    labels: frozenset[str]

    def with_values(self, values: Mapping[str, str]) -> str:
        """Return the expression with its variables replaced. Raises KeyError for an unknown one."""
        return Template(self.expression).substitute(values)


def variable_queries(dashboard: Any) -> Iterator[Query]:
    """Yield the queries of the variables, each with the variable's name as its title."""
    for variable in dashboard["templating"]["list"]:
        if variable["type"] == "query":
            match = _LABEL_VALUES.fullmatch(variable["query"])
            assert match is not None, variable
            yield Query(variable["name"], match["selector"], frozenset({match["label"]}))


def panel_queries(dashboard: Any) -> Iterator[Query]:
    """Yield the queries of all panels."""
    for panel in dashboard["panels"]:
        linked = re.findall(r"__field\.labels\.(\w+)", json.dumps(panel["fieldConfig"]))
        for target in panel["targets"]:
            in_legend = re.findall(r"\{\{(\w+)\}\}", target.get("legendFormat", ""))
            yield Query(panel["title"], target["expr"], frozenset({*in_legend, *linked}))
