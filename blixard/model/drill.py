"""Types for restore drills.

A restore drill restores a backup into a temporary VM whose interfaces reach nothing, checks that
the guest boots, and removes the VM.
"""

from __future__ import annotations

import hashlib
from collections.abc import Sequence

from msgspec import UNSET, UnsetType

from blixard.model.base import Value

PASSED_CHECKS_MAX = 16
DEFAULT_TIMEOUT_SECONDS = 300
TIMEOUT_SECONDS_MAX = 6 * 3600


class DrillResult(Value, frozen=True):
    """The result of a restore drill of the backup with the ID `backup`, which began at `at_ms`.

    `message` says why the drill failed; '' if it passed. `restore_ms` is how long the disks took to
    restore. `boot_ms` is how long the guest then took to become ready; 0 if it never did.
    `passed_checks` has the `check_digests` of the backup's drills since its last failed drill.
    """

    backup: str = ""
    store: str = ""
    passed: bool = False
    message: str = ""
    at_ms: int = 0
    restore_ms: int = 0
    boot_ms: int = 0
    operation: str = ""
    passed_checks: tuple[str, ...] | UnsetType = UNSET


def check_digests(console_text: str, command: Sequence[str]) -> list[str]:
    """Return a digest of each given check. Results hold digests, because a command can be long."""
    checks = (("console_text", console_text), ("command", "\0".join(command)))
    return [
        hashlib.sha256(f"{name}={text}".encode()).hexdigest()[:16] for name, text in checks if text
    ]


class DrillSchedule(Value, frozen=True):
    """How often a backup schedule drills the backups of each VM, and what the drills check.

    A new backup is drilled if the VM's last drill has failed, or is `every_seconds` old. The other
    fields are as in DrillVmBackupRequest.
    """

    every_seconds: int = 0
    console_text: str = ""
    command: tuple[str, ...] = ()
    timeout_seconds: int = 0


class DrillOrigin(Value, frozen=True):
    """Marks the temporary VM of the drill `operation`.

    `name` and `labels` are those of the VM that was backed up. Policies see the temporary VM under
    that name and with those labels, because both VMs hold the same data. `volumes` maps the name of
    each temporary volume to its original name, from which the guest's disk serial is derived.
    `macs` maps the MAC address of each interface to the original address, which the guest sees. It
    is UNSET before level 23.
    """

    operation: str
    name: str
    labels: dict[str, str] = {}
    volumes: dict[str, str] = {}
    macs: dict[str, str] | UnsetType = UNSET


class DrillHistory(Value, frozen=True):
    """The latest drill results of the VM with the UUID `vm`, oldest first, one for each backup.

    `tenant` owns the backup of the last result. The field is UNSET until the VM is transferred.
    """

    vm: str
    results: tuple[DrillResult, ...]
    tenant: str | UnsetType = UNSET
