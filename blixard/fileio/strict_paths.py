"""Keeps `Path.exists` and similar tests from hiding I/O errors on Python 3.14 and later.

Up to Python 3.13, these methods raise errors such as EIO, ESTALE and EACCES. Later versions return
False, so a disk or a marker on failing storage would count as deleted. The methods are replaced for
the whole process, because no linter could keep new code from calling them. Only Blixard's own
programs do that: importing the client changes nothing.
"""

from __future__ import annotations

import errno
import stat
import sys
from collections.abc import Callable
from pathlib import Path

_ABSENT = frozenset({errno.ENOENT, errno.ENOTDIR, errno.EBADF, errno.ELOOP})


def install() -> None:
    """Make the tests raise every error that does not mean that the path is absent."""
    methods = {
        "exists": _mode_test(lambda _: True),
        "is_dir": _mode_test(stat.S_ISDIR),
        "is_file": _mode_test(stat.S_ISREG),
        "is_socket": _mode_test(stat.S_ISSOCK),
        "is_block_device": _mode_test(stat.S_ISBLK),
        "is_char_device": _mode_test(stat.S_ISCHR),
        "is_symlink": _mode_test(stat.S_ISLNK, follows=False),
    }
    if sys.version_info >= (3, 14):
        for name, method in methods.items():
            setattr(Path, name, method)


def _mode_test(matches: Callable[[int], bool], *, follows: bool = True) -> Callable[[Path], bool]:
    def test(path: Path, *, follow_symlinks: bool = follows) -> bool:
        try:
            return matches(path.stat(follow_symlinks=follow_symlinks).st_mode)
        except ValueError:  # no file can have this name
            return False
        except OSError as error:
            if error.errno in _ABSENT:
                return False
            raise

    return test
