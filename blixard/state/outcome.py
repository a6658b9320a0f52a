"""The exception with which a rule refuses a command."""

from __future__ import annotations

from blixard.model.errors import Code
from blixard.model.record import Outcome


class Refused(Exception):
    """A command is refused and has no effect. The proposer receives `outcome`."""

    def __init__(self, code: Code, message: str, *, field: str = "") -> None:
        super().__init__(message)
        self.outcome = Outcome(code=code, message=message, field=field)
