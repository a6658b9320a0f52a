"""No message prints a command that already has an option which confirms a risk."""

from __future__ import annotations

import ast
from collections.abc import Iterator
from pathlib import Path

from tests.support.remedies import preset_confirmations

SOURCE = Path(__file__).parents[3] / "blixard"
REPLICATED_TEXTS = {
    "state/backup/restores.py",
    "state/failover.py",
    "state/legacy_messages.py",
}
"""These files keep the refusals of released feature levels, which never change."""


def messages(node: ast.AST) -> Iterator[str]:
    """Yield the strings in the code, except docstrings, whose examples are the commands' help."""
    if isinstance(node, ast.JoinedStr):
        yield "".join(
            part.value if isinstance(part, ast.Constant) else "{}" for part in node.values
        )
    elif isinstance(node, ast.Constant):
        yield str(node.value)
    elif not (isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant)):
        for child in ast.iter_child_nodes(node):
            yield from messages(child)


def test_no_message_has_a_confirmation_in_its_command() -> None:
    sources = {str(path.relative_to(SOURCE)): path.read_text() for path in SOURCE.rglob("*.py")}
    found = {
        name: commands
        for name, source in sources.items()
        if "blixard " in source
        if (commands := preset_confirmations("\n".join(messages(ast.parse(source)))))
    }
    assert found.keys() == REPLICATED_TEXTS, found
