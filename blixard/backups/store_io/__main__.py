"""Runs the process that does the file IO of one backup store on behalf of blixardd (the daemon).

The command is `python -m blixard.backups.store_io FD`, where FD is the control socket to the
daemon.

Each connection gets a thread, so the main thread never touches the store and always notices that
the daemon has ended. The process keeps the daemon's user and capabilities, because the store's
directory may belong to any user.
"""

from __future__ import annotations

import os
import select
import signal
import socket
import sys
import threading
from contextlib import suppress
from pathlib import Path

import msgspec

from blixard import syscalls
from blixard.backups.store_io.protocol import Connect
from blixard.backups.store_io.server import serve
from blixard.dataplane.sidecar.messages import Idle, encode, receive_message
from blixard.fileio import strict_paths
from blixard.fileio.priority import lower_priority

IDLE_SECONDS = 30.0


def main() -> None:
    """Serve connections until the daemon closes the control socket."""
    strict_paths.install()
    # Ignore stop signals. systemd or a terminal sends them to both the daemon and this process, but
    # the daemon needs this process during shutdown to remove the daemon's lease files from the
    # store.
    for signal_number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
        signal.signal(signal_number, signal.SIG_IGN)
    lower_priority()
    control = socket.socket(fileno=int(sys.argv[1]))
    decode = msgspec.msgpack.Decoder(Connect).decode
    poller = select.poll()
    poller.register(control, select.POLLIN)
    while True:
        if not poller.poll(IDLE_SECONDS * 1000):
            if threading.active_count() == 1:
                with suppress(ConnectionError):
                    control.send(encode(Idle()))
            continue
        message, connections = receive_message(control, decode)
        if message is None:
            os._exit(0)  # without waiting for threads that a hung mount has blocked
        for fd in connections:
            arguments = [socket.socket(fileno=fd), message.bucket_file]
            threading.Thread(target=_serve, args=arguments, daemon=True).start()


def _serve(connection: socket.socket, bucket_file: bytes) -> None:
    if bucket_file:
        # The process of a directory should not spend time and memory on these modules.
        from blixard.backups.store_io.s3 import server as s3_server  # noqa: PLC0415

        s3_server.serve(connection, Path(os.fsdecode(bucket_file)))
    else:
        serve(connection)
    # Otherwise, the peaks of all stores add up, although their jobs run one after another.
    syscalls.release_free_memory()


if __name__ == "__main__":
    main()
