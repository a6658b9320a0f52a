"""The system calls behave the same through the standard library and through libc."""

from __future__ import annotations

import os
import runpy
import signal
import socket
import subprocess

import pytest

from blixard import syscalls
from blixard.fileio.descriptors import closing_fd


@pytest.fixture(autouse=True, params=["as built", "libc"])
def python_build(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    if request.param == "libc":
        for name in ("memfd_create", "pidfd_open", "copy_file_range"):
            monkeypatch.delattr(os, name, raising=False)
        monkeypatch.delattr(signal, "pidfd_send_signal", raising=False)
        monkeypatch.delattr(socket, "TCP_NOTSENT_LOWAT", raising=False)


def test_memory_file_is_not_inherited() -> None:
    with closing_fd(syscalls.memfd_create("key")) as file:
        assert os.path.realpath(f"/proc/self/fd/{file}").startswith("/memfd:key")
        assert not os.get_inheritable(file)


def test_process_is_signalled_until_it_has_exited() -> None:
    with (
        subprocess.Popen(["cat"], stdin=subprocess.PIPE) as process,
        closing_fd(syscalls.pidfd_open(process.pid)) as pidfd,
    ):
        syscalls.pidfd_send_signal(pidfd, signal.SIGTERM)
        assert process.wait() == -signal.SIGTERM
        with pytest.raises(ProcessLookupError):
            syscalls.pidfd_send_signal(pidfd, signal.SIGTERM)
        with pytest.raises(ProcessLookupError):
            syscalls.pidfd_open(process.pid)


def test_range_is_copied_at_a_64_bit_offset() -> None:
    offset = 5 << 30
    with (
        closing_fd(syscalls.memfd_create("source")) as source,
        closing_fd(syscalls.memfd_create("target")) as target,
    ):
        os.pwrite(source, b"abcdef", offset)
        assert syscalls.copy_file_range(source, target, 3, offset + 1) == 3
        assert os.pread(target, 10, offset) == b"\0bcd"
        with pytest.raises(OSError, match="Bad file descriptor"):
            syscalls.copy_file_range(source, -1, 3, offset)


def test_socket_accepts_a_limit_of_unsent_bytes() -> None:
    option = runpy.run_path(syscalls.__file__)["TCP_NOTSENT_LOWAT"]
    assert option == syscalls.TCP_NOTSENT_LOWAT
    with socket.socket() as sock:
        sock.setsockopt(socket.IPPROTO_TCP, option, 131072)
        assert sock.getsockopt(socket.IPPROTO_TCP, option) == 131072
