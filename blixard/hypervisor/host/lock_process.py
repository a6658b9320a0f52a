"""The program that holds or looks for a file lock on behalf of `blixard.hypervisor.host.locks`.

The arguments are ``hold OFFSET FILE`` or ``find OFFSET FILE...``. Each answer is a line with a
number: 1 if the byte is locked, 0 if it is not, or a negated errno. The program imports little, so
that it starts quickly.

The calls are the same as QEMU's: the holder takes a *read* lock, and the other side queries with
F_OFD_GETLK. Some NFS servers hide only that combination, so any other test would wrongly pass.
Files are opened for writing, which recalls an NFS delegation. A client with a delegation does not
tell the server about its locks.
"""

import fcntl
import os
import struct
import sys

_FLOCK = struct.Struct("hhqqi4x")


def _lock_call(descriptor: int, command: int, kind: int, offset: int) -> int:
    reply = fcntl.fcntl(descriptor, command, _FLOCK.pack(kind, os.SEEK_SET, offset, 1, 0))
    return int(_FLOCK.unpack(reply)[0])


def _answer(number: int) -> None:
    os.write(sys.stdout.fileno(), b"%d\n" % number)


def _hold(path: str, offset: int) -> None:
    descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW, 0o600)
    _lock_call(descriptor, fcntl.F_OFD_SETLK, fcntl.F_RDLCK, offset)
    _answer(1)
    sys.stdin.read()  # Returns when the daemon releases the lock or exits.


def _is_locked(path: str, offset: int) -> bool:
    return has_lock(os.open(path, os.O_RDWR | os.O_NOFOLLOW), offset)


def has_lock(descriptor: int, offset: int) -> bool:
    """Return whether another open file has locked the byte at `offset`."""
    return _lock_call(descriptor, fcntl.F_OFD_GETLK, fcntl.F_WRLCK, offset) != fcntl.F_UNLCK


def main() -> None:
    """Run the command in the arguments."""
    command, offset, *paths = sys.argv[1:]
    try:
        if command == "hold":
            _hold(paths[0], int(offset))
        else:
            _answer(any(_is_locked(path, int(offset)) for path in paths))
    except OSError as error:
        _answer(-(error.errno or 1))


if __name__ == "__main__":
    main()
