"""Below REASONS_LEVEL, the state stores messages in the wording of older versions.

recorded-messages.txt lists each message that feature level 13 can store, with VALUE for a value.
"""

from __future__ import annotations

import ast
from pathlib import Path

from msgspec import UNSET

import blixard.state
from blixard.model.errors import Code, Reason
from blixard.state.legacy_messages import LEGACY_WORDING, stored_message, stored_outcome
from blixard.state.outcome import Refused
from blixard.state.replay_levels import REASONS_LEVEL

RECORDED = Path(__file__).with_name("recorded-messages.txt")


def messages_in_source() -> set[str]:
    """Return every string in the rules of the state, with VALUE for each interpolated value."""
    messages = set()
    for path in Path(blixard.state.__file__).parent.rglob("*.py"):
        if path.name == "legacy_messages.py":
            continue
        for node in ast.walk(ast.parse(path.read_text())):
            if isinstance(node, ast.JoinedStr):
                parts = (p.value if isinstance(p, ast.Constant) else "VALUE" for p in node.values)
                messages.add("".join(parts))
            elif isinstance(node, ast.Constant) and isinstance(node.value, str):
                messages.add(node.value)
    return messages


def test_each_message_of_level_13_is_still_stored_verbatim() -> None:
    """A failure means that a message was reworded without a new row in LEGACY_WORDING."""
    stored = {stored_message(REASONS_LEVEL - 1, message) for message in messages_in_source()}
    assert set(RECORDED.read_text().splitlines()) - stored == set()


def test_table_has_no_unused_row() -> None:
    current = {message.replace("{}", "VALUE") for message in LEGACY_WORDING}
    assert current - messages_in_source() == set()


def test_composed_message_is_converted_part_by_part() -> None:
    message = (
        "VM db is off, and node n1 is cordoned (its disk was removed from the cluster): no VM is "
        "placed or started there until "
        "you run 'blixard node uncordon n1'"
    )
    assert stored_message(12, message) == (
        "VM db is off, and node n1 is cordoned (its disk was removed from the cluster): it takes "
        "no new VMs, and starts none, "
        "until somebody says 'blixard node uncordon n1'"
    )


def test_reason_is_stored_only_from_its_level_on() -> None:
    outcome = Refused(Code.ALREADY_EXISTS, "taken", reason=Reason.NAME_IN_USE, key="db").outcome
    assert stored_outcome(REASONS_LEVEL, outcome) == outcome
    legacy = stored_outcome(REASONS_LEVEL - 1, outcome)
    assert (legacy.code, legacy.reason, legacy.key) == (Code.ALREADY_EXISTS, UNSET, "")
