"""Records that the backups of a VM have a new tenant.

A manifest names the tenant at the time of the backup. It is never rewritten, because its copies may
be locked in a bucket, or in a store that is offline.
"""

from __future__ import annotations

from blixard.model.base import Value
from blixard.model.data_version import DataVersion


class BackupTransfer(Value, frozen=True):
    """Gives the tenant `target` the backups of one VM that `source` had at the version `through`.

    `is_outdated` means that `source` has owned the VM again, and may have newer backups.
    """

    source: str
    target: str
    through: DataVersion
    is_outdated: bool = False
