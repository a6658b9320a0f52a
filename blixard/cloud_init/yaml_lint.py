"""Finds likely mistakes in syntactically valid YAML. Messages never show the YAML's values."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator

import yaml

from blixard.cloud_init.yaml_nodes import distinct, entries, line
from blixard.model.syntax.text_files import DASHES, INVISIBLE, QUOTES, SPACES, lookalike

SHOWN_MAX = 5
# Matches a character that only looks like a quote, space or dash, at a position where YAML syntax
# was probably intended: at the start or end of a scalar, after a key's colon, or after an item's
# dash.
_LOOKALIKE = re.compile(
    rf"\A(?P<first>[{QUOTES}{SPACES}{INVISIBLE}]|[{DASHES}](?=\s))"
    rf"|\A(?:-|[\w-]+:)(?P<second>[{SPACES}{INVISIBLE}])"
    rf"|(?P<last>[{SPACES}{INVISIBLE}])\Z"
)


def lookalikes(top: yaml.Node | None) -> Iterator[str]:
    """Report word-processor quotes, spaces and dashes, which YAML treats as ordinary letters."""
    for node in walk(top):
        if not isinstance(node, yaml.ScalarNode) or node.style in {"|", ">"}:
            continue
        match = _LOOKALIKE.search(node.value)
        character = match and (match["first"] or match["second"] or match["last"])
        # In a quoted scalar, report only invisible characters. Others are probably intentional.
        if character and (not node.style or character in INVISIBLE):
            yield (
                f"line {line(node)}: contains {lookalike(character)}; YAML treats it as an "
                "ordinary character"
            )


def miscased_keys(keys: Iterable[yaml.Node], known: Collection[str]) -> Iterator[str]:
    """Report keys that cloud-init recognizes only in lower case."""
    for key in distinct(keys):
        if key.value not in known and key.value.lower() in known:
            yield f"line {line(key)}: cloud-init recognizes {key.value.lower()} only in lower case"


def duplicate_keys(top: yaml.Node | None, known: Collection[str]) -> Iterator[str]:
    """Report duplicate keys, because YAML parsers silently drop the first value.

    :param known: the keys that a message may show. Any other key could be a secret.
    """
    for node in walk(top):
        lines: dict[tuple[str, str], int] = {}
        for key, _ in entries(node):
            if (key.tag, key.value) in lines and not key.tag.endswith(":merge"):
                yield (
                    f"line {line(key)}: {key.value if key.value in known else 'a key'} is a "
                    f"duplicate, and replaces the value on line {lines[key.tag, key.value]}"
                )
            lines[key.tag, key.value] = line(key)


def walk(top: yaml.Node | None) -> Iterator[yaml.Node]:
    """Yield every node once, in document order."""
    pending, visited = [] if top is None else [top], set[int]()
    while pending:
        node = pending.pop()
        if id(node) in visited:
            continue
        visited.add(id(node))
        yield node
        if isinstance(node, yaml.MappingNode):
            pending += [child for pair in reversed(node.value) for child in reversed(pair)]
        elif isinstance(node, yaml.SequenceNode):
            pending += reversed(node.value)


def limit_problems(problems: Iterable[str]) -> tuple[str, ...]:
    """Return the first `SHOWN_MAX` distinct problems; further problems are usually similar."""
    return tuple(dict.fromkeys(problems))[:SHOWN_MAX]
