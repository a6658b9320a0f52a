"""Defines a benchmark's report and its JSON form."""

from __future__ import annotations

import math
import operator
import platform
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field

from blixard import __version__

Progress = Callable[[str], None]
"""Receives a one-line progress message. The command writes it to standard error."""

_COMPARISONS: Mapping[str, Callable[[float, float], bool]] = {
    "<=": operator.le,
    "<": operator.lt,
    ">=": operator.ge,
    ">": operator.gt,
}


class CannotMeasure(Exception):
    """This host lacks a prerequisite of the benchmark. The message explains how to fix that."""


@dataclass(frozen=True, kw_only=True)
class Target:
    """A measured figure and its target. `what` names the figure and its unit."""

    what: str
    value: float
    op: str
    target: float

    def __post_init__(self) -> None:
        if self.op not in _COMPARISONS:
            raise ValueError(
                f"{self.op!r} is not a comparison operator: use {', '.join(_COMPARISONS)}"
            )

    @property
    def is_met(self) -> bool:
        """Whether the figure meets its target. NaN never does."""
        return _COMPARISONS[self.op](self.value, self.target)


@dataclass(frozen=True, kw_only=True)
class Report:
    """The outcome of one benchmark.

    :param versions: the versions of all measured software; ``missing: why`` for a missing tool.
    :param runs: how many times each figure was measured.
    :param results: figures, with the unit in the name.
    """

    name: str
    runs: int
    results: Mapping[str, object]
    targets: tuple[Target, ...] = ()
    versions: Mapping[str, str] = field(default_factory=dict)

    def as_dict(self) -> dict[str, object]:
        """Return the JSON object. Non-finite figures become null, because JSON cannot hold them."""
        return {
            "name": self.name,
            "versions": {
                "blixard": __version__,
                "python": platform.python_version(),
                "kernel": platform.release(),
                **self.versions,
            },
            "runs": self.runs,
            "results": {key: _to_json_value(value) for key, value in self.results.items()},
            "targets": [
                {
                    "what": target.what,
                    "value": _to_json_value(target.value),
                    "op": target.op,
                    "target": target.target,
                    "holds": target.is_met,
                }
                for target in self.targets
            ],
        }


def _to_json_value(value: object) -> object:
    if isinstance(value, float):
        return round(value, 4) if math.isfinite(value) else None
    if isinstance(value, Mapping):
        return {str(key): _to_json_value(item) for key, item in value.items()}
    if isinstance(value, list | tuple):
        return [_to_json_value(item) for item in value]
    return value
