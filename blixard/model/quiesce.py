"""Whether a guest's file systems are frozen for a checkpoint."""

from __future__ import annotations

from enum import StrEnum

FIELDS = ("quiesce_replicas", "quiesce_backups")
"""The fields of VmSpec that take a `Quiesce`. They came with INTEGRITY_LEVEL."""


class Quiesce(StrEnum):
    """A VM's setting for its replicas, or for its backups."""

    AUTO = "auto"  # if the guest agent answers, and its last freeze was neither slow nor failed
    NEVER = "never"
