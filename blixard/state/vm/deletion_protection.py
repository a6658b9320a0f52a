"""Refuses commands that would delete or replace a protected VM or volume.

The rules of those commands call `check`, so no API method can bypass the protection.
"""

from __future__ import annotations

from collections.abc import Iterable

from blixard.model.errors import Code, Reason
from blixard.model.replicated.records import VmRecord
from blixard.model.volume import VolumeRecord
from blixard.state.outcome import Refused


def check(records: Iterable[VmRecord | VolumeRecord], field: str) -> None:
    """Raise Refused for the first of the records that has deletion protection."""
    for record in records:
        if isinstance(record, VmRecord):
            kind, is_protected = "VM", record.spec.deletion_protection
        else:
            kind, is_protected = "volume", record.deletion_protection is True
        if is_protected:
            raise Refused(
                Code.FAILED_PRECONDITION,
                f"{kind} {record.name} has deletion protection: turn it off first with "
                f"'blixard {kind.lower()} update {record.name} --no-deletion-protection'",
                field=field,
                reason=Reason.DELETION_PROTECTED,
            )
