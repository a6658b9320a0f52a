"""Prepares and examines the directory of a storage pool on this host.

Every function blocks and may raise OSError. If the pool's mount hangs, the function hangs too. See
`blixard.hypervisor.host.layout` for the files.

A node's token is a random ID, which the node writes into the pool as the name of a file. A node
that finds another node's token has the same file system mounted.
"""

from __future__ import annotations

import errno
import os
from collections.abc import Mapping
from pathlib import Path

from blixard.fileio.sync import sync_directory
from blixard.hypervisor.host.files import make_directory, supports_direct_io, write_private
from blixard.hypervisor.host.layout import Layout
from blixard.model.errors import BlixardError, Code
from blixard.model.pool import PoolSpec
from blixard.model.volume import MIB

_OTHER_UID = 65534


def attach(
    spec: PoolSpec, root: Path, node: str, token: str, *, may_create: bool, images: str
) -> None:
    """Write this node's token into a pool, and check that the pool can hold disks.

    :param may_create: whether to create `root`. In a pool that several nodes share, only the first
        node to attach may do so.
    :param images: the directory of the base images that root disks on this node refer to.
    :raises BlixardError: with the reason and the remedy, if the directory is unsuitable.
    """
    path = Path(spec.path)
    if not path.is_dir():
        raise _unusable(f"{path} is not a directory: mount the file system there")
    if not (spec.plain_directory or os.path.ismount(path)):
        raise _unusable(
            f"nothing is mounted on {path}: mount the file system, or set plain_directory"
        )
    if not (may_create or root.is_dir()):
        raise _unusable(
            f"{path} lacks the directory {root.name}: mount the same export as elsewhere"
        )
    layout, token_file = Layout(root), _token_file(root, node, token)
    for directory in (root, layout.vms, layout.volumes, token_file.parent):
        make_directory(directory)
    write_private(token_file, b"")
    try:
        if spec.shared:
            _check_shareable(root, token_file, images)
    except BaseException:
        token_file.unlink()
        raise
    sync_directory(token_file.parent)


def measure(root: Path, node: str, token: str) -> tuple[int, int]:
    """Return the size and the free space of a pool in MiB.

    No file is opened, because closing a file on a hung mount can block other threads that start a
    process. A hung NFS server is still noticed, because the NFS client never answers statvfs from
    its cache.

    :raises BlixardError: if the pool is not mounted.
    :raises OSError: EROFS if the pool is read-only.
    """
    try:
        stats = os.statvfs(root)
        _token_file(root, node, token).stat()
    except FileNotFoundError:
        why = f"{root.parent} does not contain the pool's files: mount the file system again"
        raise _unusable(why) from None
    if stats.f_flag & os.ST_RDONLY:
        raise OSError(errno.EROFS, os.strerror(errno.EROFS))
    return stats.f_blocks * stats.f_frsize // MIB, stats.f_bavail * stats.f_frsize // MIB


def find_tokens(root: Path, tokens: Mapping[str, str]) -> tuple[str, ...]:
    """Return those of the other nodes' `tokens` for which the pool has a token file."""
    return tuple(token for node, token in tokens.items() if _token_file(root, node, token).exists())


def describe_error(path: str, error: OSError) -> str:
    """Return the message for a failed file operation in a pool, with the usual remedy."""
    remedy = {
        errno.EROFS: ": mount it writable, and add it to ReadWritePaths= of blixardd.service",
        errno.EACCES: ": export it with no_root_squash",
        errno.EPERM: ": export it with no_root_squash",
    }.get(error.errno or 0, "")
    return f"cannot use {path} ({error.strerror or error}){remedy}"


def _check_shareable(root: Path, token_file: Path, images: str) -> None:
    # Without O_DIRECT, writes could stay in this host's page cache, where the next host that runs
    # the guest cannot see them.
    if not supports_direct_io(token_file):
        raise _unusable("a shared pool needs a file system that supports O_DIRECT")
    # Test that chown works, because QEMU's user and the unprivileged user that runs qemu-img must
    # be able to own disks.
    if os.geteuid() == 0:
        os.chown(token_file, _OTHER_UID, -1)
    note = root / "images.note"
    if not note.exists():
        write_private(note, images.encode())
    if (expected := note.read_text()) != images:
        raise _unusable(
            f"the pool's disks refer to images in {expected}, and this node keeps images in "
            f"{images}: use the same image directory on all nodes of a shared pool"
        )


def _token_file(root: Path, node: str, token: str) -> Path:
    return root / "nodes" / f"{node}.{token}"


def _unusable(problem: str) -> BlixardError:
    return BlixardError(Code.UNAVAILABLE, problem)
