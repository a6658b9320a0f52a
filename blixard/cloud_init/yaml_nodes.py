"""Parses YAML into nodes that keep their line numbers, and explains syntax errors."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from typing import TypeVar

import yaml

from blixard.model.syntax.text_files import DASHES, INVISIBLE, SPACES, lookalike

N = TypeVar("N", bound=yaml.Node | None)

_Loader = getattr(yaml, "CSafeLoader", yaml.SafeLoader)  # the C loader is thirty times faster
_TOO_DEEP = "nested too deeply"
# Matches a character that only looks like a space or a dash. The character may be in the
# indentation, in place of an item's dash, or after a dash or a key's colon.
_LOOKALIKE = re.compile(rf" *(?:(?:- +)?[\w-]+:|-)?([{SPACES}{INVISIBLE}]|[{DASHES}](?= ))")
_ERROR_MESSAGES = {
    "found character that cannot start any token": (
        "a character that cannot start a YAML key or value"
    ),
    "could not find expected ':'": "missing colon after a key",
    "mapping values are not allowed in this context": "unexpected colon: quote the value",
    "did not find expected key": (
        "an entry is not aligned with the previous entries: check its indentation"
    ),
    "did not find expected '-' indicator": "a list entry is missing its dash",
}
_UNCLOSED_DELIMITERS = {
    "did not find expected ',' or ']'": "bracket [",
    "did not find expected ',' or '}'": "bracket {",
    "found unexpected end of stream": "quote",
}


class InvalidYaml(Exception):
    """A YAML syntax error. The message never quotes the text, which may be secret."""

    def __init__(self, line: int, problem: str) -> None:
        super().__init__(f"line {line}: {problem}")


def parse_root(text: str) -> yaml.Node | None:
    """Return a document's root node; None if it is empty.

    :raises InvalidYaml: if the text is not valid YAML. The message has the line number.
    """
    try:
        node: yaml.Node | None = yaml.compose(text, Loader=_Loader)
    except yaml.MarkedYAMLError as error:
        raise _explain_error(text, error) from error
    except yaml.reader.ReaderError as error:
        number = text.count("\n", 0, _offset(text, error)) + 1
        raise InvalidYaml(number, "a control character, which YAML does not allow") from error
    except RecursionError as error:
        raise InvalidYaml(1, _TOO_DEEP) from error
    _check_values(node)
    return node


def entries(node: yaml.Node | None) -> Iterator[tuple[yaml.Node, yaml.Node]]:
    """Yield a mapping's entries, skipping those whose key is not a scalar.

    Yield nothing if the node is not a mapping.
    """
    for key, value in node.value if isinstance(node, yaml.MappingNode) else ():
        if isinstance(key, yaml.ScalarNode):
            yield key, value


def value(node: yaml.Node | None, name: str) -> yaml.Node | None:
    """Return a mapping's value for a key. The last duplicate wins, as in YAML parsers."""
    result = None
    for key, child in entries(node):
        result = child if key.value == name else result
    return result


def items(node: yaml.Node | None) -> list[yaml.Node]:
    """Return the items of a sequence; an empty list for any other node."""
    return list(node.value) if isinstance(node, yaml.SequenceNode) else []


def distinct(nodes: Iterable[N]) -> Iterator[N]:
    """Yield each node once.

    YAML aliases can repeat a node many times, which would multiply the work of nested loops.
    """
    return iter({id(node): node for node in nodes}.values())


def line(node: yaml.Node) -> int:
    """Return the 1-based line on which a node begins."""
    return int(node.start_mark.line) + 1


def _check_values(top: yaml.Node | None) -> None:
    """Raise InvalidYaml for custom tags and non-scalar keys, which `yaml.safe_load` rejects."""
    pending, visited = [top], set[int]()
    while pending:
        node = pending.pop()
        if node is None or id(node) in visited:
            continue
        visited.add(id(node))
        if node.tag.startswith("!"):
            raise InvalidYaml(line(node), "unsupported YAML tag (a word that starts with !)")
        if isinstance(node, yaml.MappingNode):
            for key, child in node.value:
                if not isinstance(key, yaml.ScalarNode):
                    raise InvalidYaml(line(key), "a value with brackets must be quoted")
                pending += (key, child)
        elif isinstance(node, yaml.SequenceNode):
            pending += node.value


def _explain_error(text: str, error: yaml.MarkedYAMLError) -> InvalidYaml:
    mark = error.problem_mark or error.context_mark
    line_index = 0 if mark is None else mark.line
    lines = text.split("\n")
    line_text = lines[min(line_index, len(lines) - 1)]
    if "\t" in line_text[: len(line_text) - len(line_text.lstrip())]:
        return InvalidYaml(line_index + 1, "a tab in the indentation: YAML requires spaces")
    # A lookalike character often causes a parser error only several lines later.
    for number, earlier in enumerate(lines[: line_index + 1], 1):
        if match := _LOOKALIKE.match(earlier):
            return InvalidYaml(number, f"contains {lookalike(match[1])}")
    problem = str(error.problem or "invalid YAML")
    if problem in _UNCLOSED_DELIMITERS and error.context_mark is not None:
        opening_line = error.context_mark.line + 1
        return InvalidYaml(
            line_index + 1,
            f"the {_UNCLOSED_DELIMITERS[problem]} opened on line {opening_line} is not closed",
        )
    if "nesting" in problem:
        problem = _TOO_DEEP
    return InvalidYaml(line_index + 1, _ERROR_MESSAGES.get(problem, problem))


def _offset(text: str, error: yaml.reader.ReaderError) -> int:
    """Return the character offset of a reader error; the C reader reports a byte offset."""
    if _Loader is yaml.SafeLoader:
        return int(error.position)
    return len(text.encode()[: error.position].decode(errors="ignore"))
