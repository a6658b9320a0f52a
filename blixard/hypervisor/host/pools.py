"""Prepares and examines the directory of a storage pool on this host.

Every function blocks and may raise OSError. If the pool's mount hangs, the function hangs too. See
`blixard.hypervisor.host.layout` for the files.

A node's token is a random ID, which the node writes into the pool as the name of a file. A node
that finds another node's token has the same file system mounted.
"""

from __future__ import annotations

import errno
import os
import subprocess
from collections.abc import Mapping
from pathlib import Path

from blixard.fileio.sync import sync_directory
from blixard.hypervisor.host.files import make_directory, supports_direct_io, write_private
from blixard.hypervisor.host.layout import Layout
from blixard.model.errors import BlixardError, Code
from blixard.model.pool import PoolMount, PoolSpec
from blixard.model.volume import MIB

_OTHER_UID = 65534
_BLOCK_BYTES = 4096
_EVICTION_ERRORS = frozenset({errno.EACCES, errno.EPERM, errno.EIO, errno.ESHUTDOWN})
# A full pool must stay available, so that disks can be deleted. `attach` checks for O_DIRECT.
_HARMLESS_PROBE_ERRORS = frozenset({errno.ENOSPC, errno.EDQUOT, errno.EINVAL})
_ERRNO_BY_TEXT = {os.strerror(number): number for number in errno.errorcode}


def path_problem(path: Path, *, plain_directory: bool) -> str:
    """Return why a path cannot be a pool, or ''. Writes nothing."""
    if not path.is_dir():
        return f"{path} is not a directory: mount the file system there"
    if not (plain_directory or os.path.ismount(path)):
        return f"nothing is mounted on {path}: mount the file system, or set plain_directory"
    return ""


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
    if problem := path_problem(path, plain_directory=spec.plain_directory):
        raise _unusable(problem)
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


def measure(root: Path, node: str, token: str, *, shared: bool) -> tuple[int, int]:
    """Return the size and the free space of a pool in MiB.

    In a shared pool, a block of the token file is also read from the storage, because CephFS
    answers statvfs and stat even while its OSDs hang.

    :raises BlixardError: if the pool is not mounted.
    :raises OSError: EROFS if the pool is read-only.
    """
    token_file = _token_file(root, node, token)
    try:
        stats = os.statvfs(root)
        token_bytes = token_file.stat().st_size
    except FileNotFoundError:
        why = f"{root.parent} does not contain the pool's files: mount the file system again"
        raise _unusable(why) from None
    if stats.f_flag & os.ST_RDONLY:
        raise OSError(errno.EROFS, os.strerror(errno.EROFS))
    if shared:
        if token_bytes < _BLOCK_BYTES:
            _copy_block("if=/dev/urandom", f"of={token_file}", "conv=nocreat,notrunc,fsync")
        _copy_block(f"if={token_file}", "iflag=direct", "of=/dev/null")
    return stats.f_blocks * stats.f_frsize // MIB, stats.f_bavail * stats.f_frsize // MIB


def is_empty(spec: PoolSpec, root: Path, node: str, token: str) -> bool:
    """Return whether the pool's path is mounted, and lacks this node's token."""
    if path_problem(Path(spec.path), plain_directory=spec.plain_directory):
        return False
    try:
        _token_file(root, node, token).stat()
    except FileNotFoundError:
        return True
    return False


def find_tokens(root: Path, tokens: Mapping[str, str]) -> tuple[str, ...]:
    """Return those of the other nodes' `tokens` for which the pool has a token file."""
    return tuple(token for node, token in tokens.items() if _token_file(root, node, token).exists())


def lock_file(root: Path, node: str) -> Path:
    """Return the file that a node locks in a lock test."""
    return root / "nodes" / f"{node}.lock"


def describe_error(path: str, error: OSError, mount: PoolMount) -> str:
    """Return the message for a failed file operation in a pool, with the usual remedy."""
    remedy = _remedy(error.errno or 0, mount)
    return f"cannot use {path} ({error.strerror or error}){remedy and ': '}{remedy}"


def _remedy(number: int, mount: PoolMount) -> str:
    remount = "unmount it with 'umount --lazy', and mount it again"
    if number == errno.EROFS:
        return "mount it writable, and add it to ReadWritePaths= of blixardd.service"
    if mount.is_cephfs and number in _EVICTION_ERRORS:
        option = " with recover_session=clean" if mount.file_system == "ceph" else ""
        return (
            f"if Ceph has evicted this host, {remount}{option}; otherwise check the client's caps"
        )
    if number in {errno.ESTALE, errno.ENOTCONN}:
        return remount
    if number in {errno.EACCES, errno.EPERM}:
        if mount.is_nfs:
            return "export it to this host with no_root_squash"
        return "allow root to create files there and to change their owner"
    return ""


def _copy_block(*operands: str) -> None:
    """Copy one block with dd.

    The daemon does not open the file itself, because closing a file on a hung mount can block other
    threads that start a process.
    """
    result = subprocess.run(
        ("/bin/dd", *operands, f"bs={_BLOCK_BYTES}", "count=1", "status=none"),
        stdin=subprocess.DEVNULL,
        capture_output=True,
        env={"LC_ALL": "C"},
        check=False,
    )
    if result.returncode:
        cause = result.stderr.decode(errors="replace").partition("\n")[0].rpartition(": ")[2]
        if (number := _ERRNO_BY_TEXT.get(cause, 0)) not in _HARMLESS_PROBE_ERRORS:
            raise OSError(number, cause or f"dd exited with status {result.returncode}")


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
        _create_once(note, images.encode(), draft=root / f"{token_file.name}.note")
    if (expected := note.read_text()) != images:
        raise _unusable(
            f"the pool's disks refer to images in {expected}, and this node keeps images in "
            f"{images}: use the same image directory on all nodes of a shared pool"
        )


def _create_once(path: Path, content: bytes, *, draft: Path) -> None:
    """Create a file that several nodes may create at the same time, each from its own `draft`."""
    write_private(draft, content)
    try:
        os.link(draft, path)
    except FileExistsError:
        pass
    except OSError:  # The file system has no hard links.
        draft.rename(path)
    finally:
        draft.unlink(missing_ok=True)
    sync_directory(path.parent)


def _token_file(root: Path, node: str, token: str) -> Path:
    return root / "nodes" / f"{node}.{token}"


def _unusable(problem: str) -> BlixardError:
    return BlixardError(Code.UNAVAILABLE, problem)
