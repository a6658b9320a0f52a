"""The exception with which a rule refuses a command."""

from __future__ import annotations

from msgspec import UNSET

from blixard.model.errors import Code
from blixard.model.replicated.records import Outcome


class Refused(Exception):
    """A command is refused and has no effect. The proposer receives `outcome`.

    :param reason: a value of `Reason`, or ''.
    :param key: identifies the record that caused the refusal, where the proposer needs it.
    """

    def __init__(
        self, code: Code, message: str, *, field: str = "", reason: str = "", key: str = ""
    ) -> None:
        super().__init__(message)
        self.outcome = Outcome(
            code=code, message=message, field=field, key=key, reason=str(reason) or UNSET
        )
