"""Keeps the findings about backups in their store, where they outlive the cluster. Blocking.

A finding is an empty file, ``findings/MANIFEST.KIND.TIME.TAG``. One listing therefore yields all
verdicts, and a write is atomic without a lease. The manifest cannot hold findings: it is immutable,
and earlier versions reject a manifest with unknown fields.

In an encrypted store, TAG is a keyed digest of the rest of the name. Without the key, nobody can
add a finding that makes restores choose an older backup.
"""

from __future__ import annotations

import hmac
import re
import time
from collections import defaultdict
from collections.abc import Callable, Collection
from contextlib import suppress
from functools import cache

from blixard.backups.directory import StoreDirectory, ensure_directory
from blixard.backups.manifest import BackupLabel, read_label
from blixard.backups.store_io.path import StorePath
from blixard.model.backup_findings import Finding, FindingKind

Findings = defaultdict[BackupLabel, set[Finding]]

ORPHAN_GRACE_SECONDS = 86400
"""How long a finding may exist without its manifest, which a running job writes afterwards."""
_DIRECTORY = "findings"
_FILE = re.compile(rf"(.+)\.({'|'.join(FindingKind)})\.([0-9]{{1,15}})\.[0-9a-f]{{32}}")


def read_findings(
    directory: StoreDirectory, is_wanted: Callable[[str], bool] = lambda manifest: True
) -> Findings:
    """Return the findings of backups. Files with an unknown kind or a wrong tag are ignored.

    :param is_wanted: selects the backups by the file names of their manifests.
    """
    findings: Findings = defaultdict(set)
    for name in (directory.path / _DIRECTORY).list_names():
        match = is_wanted(name.rsplit(".", 3)[0]) and _FILE.fullmatch(name)
        if match and (label := read_label(match[1])):
            finding = Finding(int(match[3]), FindingKind(match[2]))
            if hmac.compare_digest(name, _file_name(directory, label, finding)):
                findings[label].add(finding)
    return findings


def add_finding(directory: StoreDirectory, label: BackupLabel, finding: Finding) -> None:
    """Write a finding durably."""
    path = finding_path(directory, label, finding)
    ensure_directory(path.parent)
    with suppress(FileExistsError):
        path.create(())
    path.parent.sync()


def remove_orphaned_findings(directory: StoreDirectory, deleted: Collection[BackupLabel]) -> None:
    """Remove the findings of the `deleted` backups, and those that earlier deletions left behind.

    A finding that cannot be removed, for example because of object lock, waits for the next call.
    """
    existing = cache(lambda: set(directory.manifest_names()))
    findings = read_findings(directory, lambda manifest: manifest not in existing())
    for label in findings:
        for finding in findings[label]:
            directory.heartbeat()
            path = finding_path(directory, label, finding)
            with suppress(OSError):
                if label in deleted or time.time() - path.lstat().st_mtime > ORPHAN_GRACE_SECONDS:
                    path.unlink()


def finding_path(directory: StoreDirectory, label: BackupLabel, finding: Finding) -> StorePath:
    """Return the path of a finding, whether or not it exists."""
    return directory.path / _DIRECTORY / _file_name(directory, label, finding)


def _file_name(directory: StoreDirectory, label: BackupLabel, finding: Finding) -> str:
    text = f"{label.file_name}.{finding.kind}.{finding.at_ms}"
    return f"{text}.{directory.cipher.digest(text.encode())[:16].hex()}"
