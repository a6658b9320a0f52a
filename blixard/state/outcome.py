"""The exception with which a rule refuses a command."""

from __future__ import annotations

from collections.abc import Collection

from msgspec import UNSET

from blixard.model.errors import Code
from blixard.model.replicated.records import Outcome
from blixard.state.replay_levels import RELEASE_0_20_LEVEL

_NAMES_SHOWN = 10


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


def describe_users(names: Collection[str], level: int) -> str:
    """Name the first VMs that prevent a deletion, and count the others.

    :param level: the command's feature level. A refusal is stored, so old logs keep their text.
    """
    shown = sorted(names)[: _NAMES_SHOWN if level >= RELEASE_0_20_LEVEL else 1]
    more = f" and {len(names) - len(shown)} more" if len(names) > len(shown) else ""
    return f"{'VMs' if shown[1:] else 'VM'} {', '.join(shown)}{more}"
