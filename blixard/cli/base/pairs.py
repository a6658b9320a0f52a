"""Handles ``a=b,c=d`` on the command line.

For compatibility, ``--label a=b,c=d`` is one label with a comma in its value, and causes a warning.
Every command with ``--label`` also has ``--labels``, which accepts several pairs.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Annotated, Any

import typer

from blixard.model.syntax import parse

LABEL, LABELS = "label", "labels"
Labels = Annotated[
    list[str] | None,
    typer.Option(
        "--labels",
        metavar="KEY=VALUE,...",
        help="Like --label, with several pairs separated by commas.",
    ),
]

_HINT_BY_OPTION = {
    LABEL: "use --labels for several pairs",
    "add_label": "repeat --add-label for several pairs",
    "node_label": "repeat --node-label for several pairs",
    "metadata": "repeat --metadata for several pairs",
}
_MULTIPLE_PAIRS = re.compile(r"[^=]+=[^,=]*(,\s*[\w./-]+\s*=[^,=]*)+")


def warnings(arguments: Mapping[str, Any]) -> Iterator[str]:
    """Yield a warning for each KEY=VALUE argument that looks like several pairs."""
    for name, advice in _HINT_BY_OPTION.items():
        for item in arguments.get(name) or ():
            if _MULTIPLE_PAIRS.fullmatch(item):
                key, _, value = item.partition("=")
                flag = f"--{name.replace('_', '-')}"
                yield f"{flag}: {key!r} has the single value {value!r}; {advice}"


def merge_labels(arguments: Mapping[str, Any]) -> dict[str, Any]:
    """Return a command's arguments, with the pairs of --labels merged into --label."""
    rest = dict(arguments)
    if LABEL not in rest:
        return rest
    for text in rest.pop(LABELS) or ():
        try:
            items = [f"{key}={value}" for key, value in parse.pairs(text).items()]
        except parse.SpellingError as error:
            raise typer.BadParameter(str(error), param_hint="--labels") from error
        rest[LABEL] = [*(rest[LABEL] or ()), *items]
    return rest
