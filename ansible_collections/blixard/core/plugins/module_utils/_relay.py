# Copyright (c) Blixard contributors
# Simplified BSD License (see LICENSES/BSD-2-Clause.txt or https://opensource.org/licenses/BSD-2-Clause)
# SPDX-License-Identifier: BSD-2-Clause

"""Provides a program that runs on an SSH server and relays its stdin and stdout to a Unix socket.

The program is used if the SSH server does not forward Unix sockets, and by clients that run the ssh
command. scripts/write-generated copies this file verbatim into the Ansible collection.
"""

from __future__ import annotations

import shlex

MARK = b"blixard-relay:"
"""Prefix of the relay's first line. A login shell may print other output before that line.

The rest of the line is 0 if the relay has opened the socket, and the errno if it could not.
"""

NOISE_BYTES_MAX = 65536

_PROGRAM = b"""
import os, socket, sys, threading
there = socket.socket(socket.AF_UNIX)
number = 0
try:
    there.connect(sys.argv[1])
except OSError as error:
    number = error.errno or 5
out = sys.stdout.buffer
out.write(b"blixard-relay:%d\\n" % number)
out.flush()
if number:
    sys.exit(1)
def send():
    data = b" "
    try:
        while data:
            data = os.read(0, 65536)
            there.sendall(data)
        there.shutdown(socket.SHUT_WR)
    except OSError:
        pass
threading.Thread(target=send, daemon=True).start()
data = b" "
try:
    while data:
        data = there.recv(65536)
        out.write(data)
        out.flush()
except OSError:
    pass
os._exit(0)
"""


def command(path: str) -> str:
    """Return a command line that starts the relay in any shell."""
    start = "import sys;exec(bytes.fromhex(sys.argv.pop()))"
    return f"exec python3 -ISc '{start}' {shlex.quote(path)} {_PROGRAM.hex()}"


class Greeting:
    """Finds the line with `MARK` in the remote output. Feed it one byte at a time."""

    def __init__(self) -> None:
        self._line = bytearray()
        self._seen = 0

    def feed(self, byte: bytes) -> int | None:
        """Return the status after `MARK` (0 or an errno), or None until that line is complete.

        :raises ValueError: if the output ends, or grows too long, without the line.
        """
        self._seen += 1
        if not byte or self._seen > NOISE_BYTES_MAX:
            raise ValueError("the remote host did not start the relay")
        self._line += byte
        if byte != b"\n":
            return None
        found, number = bytes(self._line).rpartition(MARK)[1:]
        self._line.clear()
        return int(number) if found else None
