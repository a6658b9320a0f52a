"""Runs the tunnel process: `python -m blixard.dataplane.tunnel FD`.

FD is the descriptor of the control socket to blixardd. The process and all its tunnels end when
blixardd exits for any reason.
"""

from __future__ import annotations

import os
import signal
import socket
import sys

from blixard.dataplane.sidecar.confinement import confine
from blixard.dataplane.sidecar.messages import receive_message
from blixard.dataplane.tunnel import messages as m
from blixard.dataplane.tunnel.worker import Worker


def main() -> None:
    """Serve the daemon until the control socket is closed."""
    # A service manager or a terminal sends its signal to blixardd and this process at once. Ignore
    # these signals, because blixardd decides when this process shuts down.
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
        signal.signal(number, signal.SIG_IGN)
    control = socket.socket(fileno=int(sys.argv[1]))
    begin, files = receive_message(control, m.tunnel_process_decoder.decode)
    if isinstance(begin, m.Begin):
        confine()
        Worker(control, begin, socket.socket(fileno=files[0])).run()
    sys.stderr.flush()
    os._exit(0)  # the kernel closes the remaining connections


if __name__ == "__main__":
    main()
