"""Permanently drops the privileges of the current process (capabilities(7), landlock(7)).

Afterwards, the process can still read Python and system libraries and use the network. The process
can write only below the directory that the caller names, if any. If the kernel lacks Landlock or
the service manager blocks Landlock, only the capabilities are dropped, and ordinary file
permissions are the only limit on file access.
"""

from __future__ import annotations

import ctypes
import glob
import os
import signal
import sys
from collections.abc import Iterable
from enum import IntFlag

_libc = ctypes.CDLL(None, use_errno=True)
_libc.syscall.restype = ctypes.c_long

# From linux/prctl.h and linux/capability.h. The system call numbers match on all architectures.
_PR_SET_PDEATHSIG, _PR_SET_NO_NEW_PRIVS = 1, 38
_CAPABILITY_VERSION_3 = 0x20080522
_CREATE_RULESET, _ADD_RULE, _RESTRICT_SELF = 444, 445, 446
_CREATE_RULESET_VERSION = 1
_RULE_PATH_BENEATH = 1


class Access(IntFlag):
    """File access rights that Landlock can restrict (linux/landlock.h)."""

    EXECUTE = 1 << 0
    WRITE_FILE = 1 << 1
    READ_FILE = 1 << 2
    READ_DIR = 1 << 3
    REMOVE_DIR = 1 << 4
    REMOVE_FILE = 1 << 5
    MAKE_CHAR = 1 << 6
    MAKE_DIR = 1 << 7
    MAKE_REG = 1 << 8
    MAKE_SOCK = 1 << 9
    MAKE_FIFO = 1 << 10
    MAKE_BLOCK = 1 << 11
    MAKE_SYM = 1 << 12
    REFER = 1 << 13  # since Landlock ABI version 2
    TRUNCATE = 1 << 14  # since Landlock ABI version 3


_READ = Access.READ_FILE | Access.READ_DIR
_WRITE = _READ | Access.WRITE_FILE | Access.REMOVE_FILE | Access.MAKE_REG | Access.REFER
_WRITE |= Access.REMOVE_DIR | Access.MAKE_DIR | Access.TRUNCATE


class _Ruleset(ctypes.Structure):
    _fields_ = [("handled_access_fs", ctypes.c_uint64)]


class _PathBeneath(ctypes.Structure):
    _pack_ = 1
    _fields_ = [("allowed_access", ctypes.c_uint64), ("parent_fd", ctypes.c_int32)]


class _CapabilityHeader(ctypes.Structure):
    _fields_ = [("version", ctypes.c_uint32), ("pid", ctypes.c_int)]


def die_with_parent(parent: int) -> None:
    """Have the kernel kill this process when the process `parent` ends.

    Exit immediately if `parent` has already ended.
    """
    _call(_libc.prctl, _PR_SET_PDEATHSIG, signal.SIGKILL, 0, 0, 0)
    if os.getppid() != parent:
        os._exit(1)


def switch_user(uid: int, gid: int) -> None:
    """Permanently become another user, who has no supplementary groups. Requires root."""
    parent = os.getppid()
    os.setgroups([])
    os.setresgid(gid, gid, gid)
    os.setresuid(uid, uid, uid)
    die_with_parent(parent)  # changing the UID has cleared the parent-death signal


def confine(writable: str = "", *, program: str | None = None) -> bool:
    """Drop all capabilities and restrict file access. Call this before starting any thread.

    :param writable: the directory below which files may be changed; '' for none.
    :param program: the path of a program that may be run. The program inherits the restrictions.
    :returns: whether the Landlock restrictions are in effect.
    :raises OSError: if the capabilities cannot be dropped.
    """
    _call(_libc.prctl, _PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)
    header = _CapabilityHeader(_CAPABILITY_VERSION_3, 0)
    _call(_libc.capset, ctypes.byref(header), ctypes.byref((ctypes.c_uint32 * 6)()))
    readable = {*sys.path, sys.prefix, sys.base_prefix, "/usr/lib", "/lib"}
    # To run a program, the process also needs the right to execute the dynamic loader.
    executable = [program, *glob.glob("/lib*/ld-linux*")] if program else []  # noqa: PTH207
    return _restrict_files(writable, readable, executable)


def _restrict_files(writable: str, readable: Iterable[str], executable: Iterable[str]) -> bool:
    version = _libc.syscall(_CREATE_RULESET, None, 0, _CREATE_RULESET_VERSION)
    if version < 2:  # ABI version 1 forbids moving any file to another directory
        return False
    handled = ~Access(0) if version >= 3 else ~Access.TRUNCATE
    attributes = _Ruleset(handled)
    size = ctypes.c_size_t(ctypes.sizeof(attributes))
    ruleset = _call(_libc.syscall, _CREATE_RULESET, ctypes.byref(attributes), size, 0)
    try:
        if writable:
            _allow(ruleset, writable, _WRITE & handled)
        for path in readable:
            if os.path.isdir(path):  # noqa: PTH112 - pathlib is not needed for this
                _allow(ruleset, path, _READ)
        for path in filter(os.path.isfile, executable):
            _allow(ruleset, path, Access.EXECUTE | Access.READ_FILE)
        _call(_libc.syscall, _RESTRICT_SELF, ruleset, 0)
    finally:
        os.close(ruleset)
    return True


def _allow(ruleset: int, path: str, access: Access) -> None:
    fd = os.open(path, os.O_PATH | os.O_CLOEXEC)
    try:
        rule = _PathBeneath(access, fd)
        _call(_libc.syscall, _ADD_RULE, ruleset, _RULE_PATH_BENEATH, ctypes.byref(rule), 0)
    finally:
        os.close(fd)


def _call(function: ctypes._NamedFuncPointer, *arguments: object) -> int:
    result: int = function(*arguments)
    if result < 0:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))
    return result
