"""Good YAML that says something else than it seems to: nothing of it is quoted."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator

import yaml

from blixard.cloud_init.outline import distinct, entries, line
from blixard.model.saved_text import DASHES, INVISIBLE, QUOTES, SPACES, lookalike

SHOWN_MAX = 5
# Where YAML's own marks stand: at a word's beginning, and after a key's colon or an item's dash.
_ODD = re.compile(
    rf"\A(?P<first>[{QUOTES}{SPACES}{INVISIBLE}]|[{DASHES}](?=\s))"
    rf"|\A(?:-|[\w-]+:)(?P<second>[{SPACES}{INVISIBLE}])"
    rf"|(?P<last>[{SPACES}{INVISIBLE}])\Z"
)


def lookalikes(top: yaml.Node | None) -> Iterator[str]:
    """Quotes, spaces and dashes of a word processor, which YAML takes for letters."""
    for node in nodes(top):
        if not isinstance(node, yaml.ScalarNode) or node.style in {"|", ">"}:
            continue
        found = _ODD.search(node.value)
        odd = found and (found["first"] or found["second"] or found["last"])
        # In quotes, all that can be seen is meant.
        if odd and (not node.style or odd in INVISIBLE):
            yield f"line {line(node)}: it has {lookalike(odd)}; to YAML this is a letter"


def capitals(keys: Iterable[yaml.Node], known: Collection[str]) -> Iterator[str]:
    """Keys that cloud-init knows in lower case alone."""
    for key in distinct(keys):
        if key.value not in known and key.value.lower() in known:
            yield f"line {line(key)}: cloud-init knows {key.value.lower()} in lower case alone"


def twice(top: yaml.Node | None, known: Collection[str]) -> Iterator[str]:
    """Keys that are there again: YAML's readers drop the first in silence.

    :param known: those that may be named; any other could be a secret.
    """
    for node in nodes(top):
        lines: dict[tuple[str, str], int] = {}
        for key, _ in entries(node):
            if (key.tag, key.value) in lines and not key.tag.endswith(":merge"):
                yield (
                    f"line {line(key)}: {key.value if key.value in known else 'a key'} is there "
                    f"again, and replaces that of line {lines[key.tag, key.value]}"
                )
            lines[key.tag, key.value] = line(key)


def nodes(top: yaml.Node | None) -> Iterator[yaml.Node]:
    """All nodes, each once, in the order of the text."""
    left, seen = [] if top is None else [top], set[int]()
    while left:
        node = left.pop()
        if id(node) in seen:
            continue
        seen.add(id(node))
        yield node
        if isinstance(node, yaml.MappingNode):
            left += [each for pair in reversed(node.value) for each in reversed(pair)]
        elif isinstance(node, yaml.SequenceNode):
            left += reversed(node.value)


def first_few(problems: Iterable[str]) -> tuple[str, ...]:
    """Each once, and no more than a reader takes in: the others are of the same kind."""
    return tuple(dict.fromkeys(problems))[:SHOWN_MAX]
