"""Requests and replies for the pause after a state restore."""

from __future__ import annotations

from blixard.model.base import Value
from blixard.model.restore_pause import RestorePause


class GetRestorePauseRequest(Value, frozen=True):
    pass


class SetRestorePauseRequest(Value, frozen=True):
    """Ends the pause if `resume` is set, and otherwise begins a pause."""

    resume: bool = False
    dry_run: bool = False


class RestorePauseReply(Value, frozen=True):
    """`pause` is None if the cluster is not paused."""

    pause: RestorePause | None = None
    changed: bool = False
