"""Validates the options of restore drills."""

from __future__ import annotations

from blixard.model.drill import TIMEOUT_SECONDS_MAX
from blixard.model.errors import invalid
from blixard.model.syntax import validate as v
from blixard.model.syntax.rule import Rule
from blixard.services.validation.guest import COMMAND

CONSOLE_TEXT_MAX = 1024
COMMAND_BYTES_MAX = 4096
"""A schedule keeps its command in the replicated state, so a long script belongs in the guest."""


def _check_command(value: tuple[str, ...], field: str) -> None:
    if value:
        COMMAND.check(value, field)
        v.text(field, " ".join(value), COMMAND_BYTES_MAX)


def _check_timeout(value: int, field: str) -> None:
    if not 0 <= value <= TIMEOUT_SECONDS_MAX:
        hours = TIMEOUT_SECONDS_MAX // 3600
        raise invalid(field, f"{value} seconds is out of range: at most {hours} hours")


CHECKS = {
    "console_text": v.line(CONSOLE_TEXT_MAX),
    "command": Rule(_check_command, {}),
    "timeout_seconds": Rule(_check_timeout, {"minimum": 0, "maximum": TIMEOUT_SECONDS_MAX}),
}
