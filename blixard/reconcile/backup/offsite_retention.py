"""Collects what the retention of a bucket must know: each backup's cluster and verdict."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable
from typing import NamedTuple

from blixard.backups.catalog import read_backups
from blixard.backups.findings import finding_path, read_findings
from blixard.backups.manifest import BackupLabel, label_of
from blixard.backups.offsite.bucket import BucketWriter
from blixard.backups.packs import CorruptDataError
from blixard.backups.store_handle import OpenStore
from blixard.model.backup_findings import Finding, verdict_of
from blixard.model.data_version import UNVERSIONED, DataVersion
from blixard.model.schedule import Retention
from blixard.model.vm_backup import VmBackup
from blixard.scheduler.backup.offsite import retained_ids, time_of
from blixard.state.backup.findings import awaits_drill, drill_findings
from blixard.state.cluster import ClusterState


class BackupOrigin(NamedTuple):
    """The cluster that took a backup, when, and how much data the backup added to its store."""

    cluster_id: str
    at_ms: int
    written_bytes: int
    version: DataVersion


class BucketRetention:
    """The retention of one off-site run. The methods that take a store block."""

    def __init__(self, keep: Retention) -> None:
        self._keep = keep
        self._origins: dict[BackupLabel, BackupOrigin] = {}
        self.unreadable: set[BackupLabel] = set()
        """The backups whose manifest in the bucket is damaged."""
        self._findings: dict[BackupLabel, set[Finding]] = {}
        self._uploaded: dict[BackupLabel, set[Finding]] = {}
        self._confirmed: dict[BackupLabel, VmBackup] = {}

    def read_source(self, store: OpenStore, labels: Collection[BackupLabel]) -> None:
        """Read the origins of these backups, and the findings, from the source store."""
        self._read_origins(store, labels)
        for label, findings in read_findings(store.directory).items():
            self._add(label, (finding for finding in findings if finding.applies_to_copies))

    def read_bucket(self, bucket: OpenStore, labels: Collection[BackupLabel]) -> None:
        """Read the origins of these backups, and the findings, from the bucket."""
        self.unreadable = self._read_origins(bucket, labels)
        self._uploaded = read_findings(bucket.directory)
        for label, findings in self._uploaded.items():
            self._add(label, findings)

    def add_drills(self, state: ClusterState, bucket: str) -> None:
        """Add the results of drills that only the state has."""
        for label in self._origins:
            self._add(label, drill_findings(state, label.uuid, bucket, label.id))

    def upload_findings(
        self, bucket: OpenStore, writer: BucketWriter, labels: Iterable[BackupLabel]
    ) -> None:
        """Upload the findings about these backups that the bucket lacks."""
        for label in labels:
            uploaded = self._uploaded.setdefault(label, set())
            for finding in self._findings.get(label, set()) - uploaded:
                writer.publish(finding_path(bucket.directory, label, finding), [b""])
                uploaded.add(finding)
        writer.wait()

    def lock_findings(
        self, bucket: OpenStore, writer: BucketWriter, labels: Iterable[BackupLabel]
    ) -> None:
        """Extend the locks of the findings about these backups."""
        writer.extend_locks(
            finding_path(bucket.directory, label, finding)
            for label in labels
            for finding in self._uploaded.get(label, ())
        )

    def estimated_bytes(self, labels: Iterable[BackupLabel]) -> int:
        """Return roughly how much data a copy of these backups uploads."""
        return sum(self._origins[label].written_bytes for label in labels if label in self._origins)

    def confirmed_tenants(
        self, bucket: OpenStore, labels: Iterable[BackupLabel]
    ) -> dict[BackupLabel, str]:
        """Read manifests from the bucket instead of the cache, and return their tenants.

        A backup whose manifest is gone or damaged is added to `unreadable`, and has the tenant ''.
        """
        tenants = dict.fromkeys(labels, "")
        for heads in bucket.directory.read_heads(list(tenants)):
            for label, head in heads.items():
                if not isinstance(head, CorruptDataError):
                    self._confirmed[label] = bucket.with_owner(head.backup)
                    tenants[label] = self._confirmed[label].tenant
                    self._add_origin(head.backup)
        self.unreadable.update(label for label, tenant in tenants.items() if not tenant)
        return tenants

    def confirmed_backup(self, label: BackupLabel) -> VmBackup:
        """Return a backup as `confirmed_tenants` has read it, or else what its file name tells."""
        return self._confirmed.get(label) or VmBackup(id=label.id, name=label.name, uuid=label.uuid)

    def cluster_of(self, label: BackupLabel) -> str:
        """Return the ID of the cluster that took a backup; '' if its manifest is unreadable."""
        origin = self._origins.get(label)
        return "" if origin is None else origin.cluster_id

    def retained(
        self,
        labels: Iterable[BackupLabel],
        damaged: Collection[BackupLabel],
        state: ClusterState,
        now_ms: int,
        keep: Retention | None = None,
    ) -> set[BackupLabel]:
        """Return the backups that the copy's rules keep, or else the rules `keep`.

        Two clusters can have VMs with one UUID, whose backups must not displace each other.
        """
        groups: dict[tuple[str, str], list[BackupLabel]] = {}
        for label in labels:
            groups.setdefault((self.cluster_of(label), label.uuid), []).append(label)
        retained: set[BackupLabel] = set()
        for (_, uuid), group in groups.items():
            ids = retained_ids(
                (label.id for label in group),
                keep or self._keep,
                now_ms,
                {label.id for label in group if label in damaged or label in self.unreadable},
                self._times_of_ties(group),
                verdicts={label.id: verdict_of(self._findings.get(label, ())) for label in group},
                versions={
                    label.id: self._origins[label].version
                    for label in group
                    if label in self._origins
                },
                awaits_drill=awaits_drill(state, uuid),
            )
            retained.update(label for label in group if label.id in ids)
        return retained

    def _times_of_ties(self, group: Collection[BackupLabel]) -> dict[str, int]:
        """Return the exact times of the backups whose IDs do not tell which backup is newer."""
        counts = Counter(time_of(label.id) for label in group)
        tied = (label for label in group if counts[time_of(label.id)] > 1)
        return {label.id: self._origins[label].at_ms for label in tied if label in self._origins}

    def _read_origins(self, store: OpenStore, labels: Collection[BackupLabel]) -> set[BackupLabel]:
        """Return the backups whose manifest is unreadable."""
        listing = read_backups(store, labels)
        for backup in listing.backups:
            self._add_origin(backup)
        return set(listing.unreadable)

    def _add_origin(self, backup: VmBackup) -> None:
        origin = BackupOrigin(
            backup.cluster_id,
            backup.created_at_ms,
            backup.written_bytes,
            backup.version or UNVERSIONED,
        )
        self._origins[label_of(backup)] = origin

    def _add(self, label: BackupLabel, findings: Iterable[Finding]) -> None:
        self._findings.setdefault(label, set()).update(findings)
