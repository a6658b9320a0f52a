"""The record and the command that track a live change until the VM's node has applied it."""

from __future__ import annotations

from blixard.model.base import Value
from blixard.model.pending_change import ChangeState


class LiveChange(Value, frozen=True):
    """The changed settings that a VM's node has not applied. `reason` explains the `state`.

    Only an attempt that began at the VM's `revision`, or later, covers all of the `fields`.
    """

    revision: int
    fields: tuple[str, ...]
    state: ChangeState = ChangeState.APPLYING
    reason: str = ""


class ReportLiveChange(Value, frozen=True, tag="report_live_change"):
    """Reports an attempt to apply a VM's `revision`. `state` is None if the attempt succeeded."""

    uuid: str
    revision: int
    state: ChangeState | None = None
    reason: str = ""
