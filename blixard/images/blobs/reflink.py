"""Creates reflinks: copies that share disk blocks, on file systems such as XFS and btrfs.

Source: ioctl_ficlonerange(2).
"""

from __future__ import annotations

import errno
import fcntl
import struct

_FICLONERANGE = 0x4020940D
_RANGE = struct.Struct("=qQQQ")  # struct file_clone_range: fd, offset, length, target offset

_UNSUPPORTED_ERRORS = (errno.EOPNOTSUPP, errno.ENOTTY, errno.EXDEV, errno.EINVAL, errno.ENOSYS)


def clone_range(source: int, offset: int, length: int, target: int, target_offset: int) -> bool:
    """Reflink a range of ``source`` into ``target``; return False if the caller must copy instead.

    :raises OSError: on a disk error.
    """
    try:
        fcntl.ioctl(target, _FICLONERANGE, _RANGE.pack(source, offset, length, target_offset))
    except OSError as error:
        if error.errno in _UNSUPPORTED_ERRORS:
            return False
        raise
    return True
