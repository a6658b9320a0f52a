"""Receives a snapshot from the leader in pieces and resumes interrupted transfers.

``incoming.part`` holds the data received so far. ``progress`` records the leader's offer (the
snapshot's metadata, size and SHA-256) and how many bytes are durable. Both files survive a restart
and are replaced if another snapshot is offered. Once the data is complete and matches the offered
SHA-256, ``incoming.part`` is renamed to ``INDEX-SHA256.whole``. Later transfers leave the renamed
file untouched, because it may be about to be installed.
"""

from __future__ import annotations

import hashlib
import os
from dataclasses import replace
from pathlib import Path

import msgspec
import structlog

from blixard.consensus.core.messages import SnapshotMeta
from blixard.consensus.storage.durable import (
    make_directory,
    sync_data,
    sync_directory_entries,
    translate_write_errors,
)
from blixard.consensus.storage.files import FILE_MODE, remove_temporaries, write_all
from blixard.consensus.storage.raft.checksummed import read_checksummed, write_checksummed
from blixard.consensus.storage.raft.snapshot_file import (
    DIGEST_BYTES,
    PIECE_BYTES,
    SYNC_BYTES,
    SnapshotFile,
    SnapshotRef,
    read_snapshot,
)
from blixard.model.errors import BlixardError, Code, invalid

_PARTIAL_FILE = "incoming.part"
_PROGRESS_FILE = "progress"
_COMPLETE_SUFFIX = ".whole"

_log = structlog.get_logger(__name__)


class SnapshotOffer(msgspec.Struct, frozen=True, kw_only=True):
    """A snapshot offered by the leader: its metadata, size and checksum."""

    meta: SnapshotMeta
    ref: SnapshotRef


class _Progress(msgspec.Struct, frozen=True, kw_only=True):
    """The first ``offset`` bytes are durable and have the checksum ``sha256``."""

    offer: SnapshotOffer
    offset: int
    sha256: bytes


class SnapshotReceiver:
    """Receives one snapshot. Methods block and must be called from one thread at a time."""

    def __init__(self, directory: Path, offer: SnapshotOffer) -> None:
        """Resume an earlier transfer of the same offer, or start a new transfer.

        Raises INVALID_ARGUMENT for a malformed offer and UNAVAILABLE if the disk is full.
        """
        if offer.ref.size <= DIGEST_BYTES or len(offer.ref.sha256) != DIGEST_BYTES:
            raise invalid("ref", f"invalid snapshot size ({offer.ref.size} bytes) or checksum")
        self.offer = offer
        self._directory = directory
        self._partial_path = directory / _PARTIAL_FILE
        self._complete_path = complete_path(directory, offer)
        self._fd = -1
        with translate_write_errors(directory):
            make_directory(directory)
            remove_temporaries(directory)
            self._resume()

    @property
    def offset(self) -> int:
        """The number of bytes received so far, which is where the leader must resume."""
        return self._offset

    def write(self, offset: int, piece: bytes) -> None:
        """Append a piece that starts at ``offset`` in the snapshot.

        Raises CONFLICT if ``offset`` is not the expected offset (a piece was lost or duplicated),
        INVALID_ARGUMENT if the piece exceeds the offered size, and UNAVAILABLE if the disk is full.
        The `offset` property then gives the resume point. Raises `StorageError` if a sync fails.
        """
        if offset != self._offset:
            raise BlixardError(
                Code.CONFLICT,
                f"the piece starts at offset {offset}, but {self._offset} bytes of the snapshot "
                "have been received: resume from that offset",
                field="offset",
            )
        if offset + len(piece) > self.offer.ref.size:
            raise invalid(
                "piece", f"the piece extends beyond the offered size of {self.offer.ref.size} bytes"
            )
        if not piece:
            # If an earlier transfer completed this snapshot, no file is open to write to. The
            # checks above have then rejected every piece except an empty one.
            return
        with translate_write_errors(self._directory):
            try:
                write_all(self._fd, piece)
                self._hash(piece)
                if self._offset - self._saved >= SYNC_BYTES:
                    self._save_progress()
            except OSError:
                self._roll_back()
                raise

    def finish(self) -> SnapshotFile:
        """Verify the complete snapshot and make it durable, so that it can be installed.

        Raises FAILED_PRECONDITION if bytes are missing. Raises INTERNAL if the data does not match
        the offer. The data is then discarded and the leader must start again.
        """
        if self._offset < self.offer.ref.size:
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"only {self._offset} of {self.offer.ref.size} bytes of the snapshot have been "
                "received",
            )
        with translate_write_errors(self._directory):
            snapshot = self._verify_and_publish()
        if isinstance(snapshot, str):
            self.discard()
            self._complete_path.unlink(missing_ok=True)
            raise BlixardError(
                Code.INTERNAL,
                f"the received snapshot at entry {self.offer.meta.index} failed verification "
                f"({snapshot}): it was discarded and must be sent again from the beginning",
            )
        return snapshot

    def close(self) -> None:
        """Close the file, keeping the data so that a transfer of the same offer can resume."""
        if self._fd < 0:
            return
        try:
            with translate_write_errors(self._directory):
                self._save_progress()
        finally:
            self._close_file()

    def discard(self) -> None:
        """Discard the partial data of this transfer."""
        self._close_file()
        progress = read_checksummed(self._directory / _PROGRESS_FILE, _Progress)
        if isinstance(progress, _Progress) and progress.offer == self.offer:
            _discard_partial(self._directory)

    def _verify_and_publish(self) -> SnapshotFile | str:
        """Verify and publish the snapshot. Return it, or a description of the problem."""
        if self._fd < 0:
            return find_received(self._directory, self.offer)
        self._save_progress()
        snapshot = _check_against_offer(self._partial_path, self.offer)
        if isinstance(snapshot, SnapshotFile):
            snapshot = replace(snapshot, path=self._partial_path.replace(self._complete_path))
            sync_directory_entries(self._directory)
            (self._directory / _PROGRESS_FILE).unlink(missing_ok=True)
        self._close_file()
        return snapshot

    def _resume(self) -> None:
        """Open the partial file and position it after the bytes known to be durable."""
        if self._complete_path.exists():
            # An earlier transfer already completed.
            self._offset = self.offer.ref.size
            return
        progress = read_checksummed(self._directory / _PROGRESS_FILE, _Progress)
        durable_bytes = 0
        if isinstance(progress, _Progress) and progress.offer == self.offer:
            durable_bytes = progress.offset
        elif progress is not None:
            _discard_partial(self._directory)
        self._fd = os.open(self._partial_path, os.O_RDWR | os.O_CREAT, FILE_MODE)
        try:
            self._reset()
            if isinstance(progress, _Progress) and not self._rehash(durable_bytes, progress.sha256):
                _log.warning(
                    "partial_snapshot_damaged", file=str(self._partial_path), bytes=durable_bytes
                )
                self._reset()
            self._set_rollback_point()
            self._roll_back()
            self._save_progress()
            sync_directory_entries(self._directory)
        except BaseException:
            self._close_file()
            raise

    def _reset(self) -> None:
        self._offset = 0
        self._digest = hashlib.sha256()

    def _set_rollback_point(self) -> None:
        """Set the current offset as the rollback point for a failed write."""
        self._saved, self._saved_digest = self._offset, self._digest.copy()

    def _roll_back(self) -> None:
        """Truncate the data that may not be durable."""
        self._offset, self._digest = self._saved, self._saved_digest.copy()
        os.ftruncate(self._fd, self._offset)
        os.lseek(self._fd, self._offset, os.SEEK_SET)

    def _rehash(self, length: int, expected: bytes) -> bool:
        """Return whether the first ``length`` bytes match the checksum in the progress file."""
        os.lseek(self._fd, 0, os.SEEK_SET)
        while self._offset < length and (
            piece := os.read(self._fd, min(PIECE_BYTES, length - self._offset))
        ):
            self._hash(piece)
        return self._offset == length and (not length or self._digest.digest() == expected)

    def _hash(self, piece: bytes) -> None:
        self._digest.update(piece)
        self._offset += len(piece)

    def _save_progress(self) -> None:
        """Sync the data first and then write the progress file that describes it."""
        sync_data(self._fd, self._partial_path)
        progress = _Progress(offer=self.offer, offset=self._offset, sha256=self._digest.digest())
        write_checksummed(self._directory / _PROGRESS_FILE, progress)
        self._set_rollback_point()

    def _close_file(self) -> None:
        if self._fd >= 0:
            os.close(self._fd)
            self._fd = -1


def discard_stale(directory: Path, index: int) -> None:
    """Delete received snapshots at or below ``index``, and partial data that cannot be resumed.

    No receiver may be active.
    """
    progress = read_checksummed(directory / _PROGRESS_FILE, _Progress)
    if not isinstance(progress, _Progress) or progress.offer.meta.index <= index:
        _discard_partial(directory)
    discard_complete(directory, index)


def discard_complete(directory: Path, index: int) -> None:
    """Delete complete snapshots at or below ``index``, which will never be installed.

    A transfer in progress is not affected.
    """
    for path in directory.glob(f"*{_COMPLETE_SUFFIX}"):
        if int(path.name.partition("-")[0]) <= index:
            path.unlink(missing_ok=True)


def _discard_partial(directory: Path) -> None:
    (directory / _PROGRESS_FILE).unlink(missing_ok=True)
    (directory / _PARTIAL_FILE).unlink(missing_ok=True)


def complete_path(directory: Path, offer: SnapshotOffer) -> Path:
    """Return the path of the offered snapshot after it has been completely received."""
    return directory / f"{offer.meta.index:020d}-{offer.ref.sha256.hex()}{_COMPLETE_SUFFIX}"


def find_received(directory: Path, offer: SnapshotOffer) -> SnapshotFile | str:
    """Return the offered snapshot if it is complete and valid, else a description of the problem.

    Raises OSError if the file cannot be read.
    """
    return _check_against_offer(complete_path(directory, offer), offer)


def _check_against_offer(path: Path, offer: SnapshotOffer) -> SnapshotFile | str:
    try:
        snapshot = read_snapshot(path)
    except FileNotFoundError:
        return "it is missing or incomplete"
    if isinstance(snapshot, str):
        return snapshot
    if snapshot.ref != offer.ref:
        return "its length or checksum does not match the offer"
    if snapshot.meta != offer.meta:
        return "its entry or configuration does not match the offer"
    return snapshot
