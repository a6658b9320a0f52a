"""Runs the mover: `python -m blixard.images.mover FD`, where FD is the socket to the daemon.

The mover is the helper process of blixardd that transfers images between nodes. The mover exits
only when the daemon shuts down that socket or exits for any reason.
"""

from __future__ import annotations

import os
import signal
import socket
import sys

from blixard.dataplane.sidecar.confinement import confine
from blixard.dataplane.sidecar.messages import receive_message
from blixard.fileio import strict_paths
from blixard.fileio.priority import lower_priority
from blixard.images.mover import messages as m
from blixard.images.mover.worker import Worker, lock_store


def main() -> None:
    """Serve the daemon until the control socket is closed."""
    strict_paths.install()
    # Ignore termination signals. A service manager or a terminal sends them to the daemon and the
    # mover alike, but only the daemon should decide when the mover stops.
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
        signal.signal(number, signal.SIG_IGN)
    lower_priority()
    control = socket.socket(fileno=int(sys.argv[1]))
    begin, files = receive_message(control, m.mover_decoder.decode)
    if isinstance(begin, m.Begin):
        listening = socket.socket(fileno=files[0]) if files else None
        _lock = lock_store(begin.root)
        confine(begin.root)
        Worker(control, begin, listening).run()
    sys.stderr.flush()
    os._exit(0)  # do not wait for threads that are blocked on a dead peer


if __name__ == "__main__":
    main()
