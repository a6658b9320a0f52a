"""Stores backups of the cluster state in an encrypted bucket. Every function blocks.

The object ``state/CLUSTER.ID`` is an age file. Its plaintext is a line with the keyed digest of the
object's name and the backup, followed by the backup. age alone would not authenticate the file.
"""

from __future__ import annotations

import hmac
import re
from typing import NamedTuple

from blixard.backups.cipher import Cipher
from blixard.backups.directory import StoreDirectory
from blixard.backups.offsite.bucket import BucketWriter
from blixard.backups.packs import CorruptDataError
from blixard.backups.store_io.path import StorePath
from blixard.model.vm_backup import ID_PATTERN

_FILE = re.compile(rf"([0-9a-zA-Z-]{{1,64}})\.({ID_PATTERN})")
_BYTES_MAX = 2 << 30


class StateBackupLabel(NamedTuple):
    """The fields of the name of a state backup's object."""

    cluster_id: str
    id: str


def state_backup_path(directory: StoreDirectory, label: StateBackupLabel) -> StorePath:
    """Return the path of a state backup, whether or not it exists."""
    return directory.path / "state" / ".".join(label)


def list_state_backups(directory: StoreDirectory) -> list[StateBackupLabel]:
    """Return the state backups of all clusters, oldest first."""
    matches = map(_FILE.fullmatch, (directory.path / "state").list_names())
    labels = (StateBackupLabel(*match.groups()) for match in matches if match is not None)
    return sorted(labels, key=lambda label: label.id)


def write_state_backup(
    directory: StoreDirectory, writer: BucketWriter, label: StateBackupLabel, content: bytes
) -> None:
    """Encrypt and upload a state backup."""
    cipher = directory.cipher
    assert cipher.key_id, "the cluster state never leaves the cluster unencrypted"
    stored = cipher.encrypt_manifest(_digest_line(cipher, label, content) + b"\n" + content)
    writer.publish(state_backup_path(directory, label), [stored])
    writer.wait()


def read_state_backup(directory: StoreDirectory, label: StateBackupLabel) -> bytes:
    """Return a state backup, in the format that `blixardd --restore` reads.

    :raises CorruptDataError: if the object is damaged, or was not written with the store's key.
    """
    cipher = directory.cipher
    stored = state_backup_path(directory, label).read(_BYTES_MAX)
    line, _, content = cipher.decrypt_manifest(stored).partition(b"\n")
    if not hmac.compare_digest(line, _digest_line(cipher, label, content)):
        raise CorruptDataError("is damaged")
    return content


def _digest_line(cipher: Cipher, label: StateBackupLabel, content: bytes) -> bytes:
    return cipher.digest(f"{'.'.join(label)}\n".encode() + content).hex().encode()
