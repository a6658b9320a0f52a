"""Defines whether a guest's file systems are frozen (quiesced) for a backup or replication."""

from __future__ import annotations

from enum import StrEnum

FIELDS = ("quiesce_replicas", "quiesce_backups")
"""The fields of VmSpec that take a `Quiesce`. They require feature level 13."""


class Quiesce(StrEnum):
    """Whether the guest agent freezes a VM's file systems before its disks are read."""

    AUTO = "auto"  # if the guest agent responds, unless its last freeze was slow or failed
    NEVER = "never"
