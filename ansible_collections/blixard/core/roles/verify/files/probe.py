# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

"""Takes a measurement on this host, and prints the result as JSON: probe.py COMMAND [ARGUMENT...]"""

from __future__ import annotations

import json
import os
import socket
import subprocess
import sys
import tempfile
import time
import tomllib
from contextlib import suppress
from pathlib import Path

CONNECT_SECONDS = 5
STALL_SECONDS = 10
BLOCK_BYTES = 1 << 20
IP_MTU, IPV6_MTU = 14, 24  # Linux socket options that the module socket does not name


def describe():
    """Return the node's settings that the checks need."""
    file = Path("/etc/blixard/blixard.toml")
    settings = tomllib.loads(file.read_text(encoding="utf-8")) if file.exists() else {}
    node, migration = settings.get("node", {}), settings.get("migration", {})
    return {
        "node": node.get("name") or node_name(),
        "data_dir": node.get("data_dir", "/var/lib/blixard"),
        "stores": sorted(settings.get("backup", {}).get("stores", {})),
        "migration_port": int(migration.get("bind_address", ":7004").rpartition(":")[2]),
        # Firewalls are open for these ports, and only a migration in progress uses any of them.
        "probe_port": int(migration.get("native_ports", "7020").rpartition("-")[2]),
        "boot_id": Path("/proc/sys/kernel/random/boot_id").read_text(encoding="ascii").strip(),
    }


def node_name():
    """Return the name under which the daemon runs, which can differ from the host name."""
    done = subprocess.run(["blixard", "cert", "show", "--quiet"], capture_output=True, text=True, check=False)
    return done.stdout.strip() or socket.gethostname().partition(".")[0].lower()


def doctor():
    """Return the findings of `blixard doctor`, whose exit code only summarizes them."""
    done = subprocess.run(["blixard", "doctor", "--output", "json"], capture_output=True, text=True, check=False)
    if not done.stdout:
        raise OSError(done.stderr)
    return json.loads(done.stdout)


def flush(directory):
    """Return the milliseconds that each flushed append takes, for 200 appends or five seconds."""
    samples = []
    with tempfile.TemporaryFile(dir=directory, buffering=0) as file:
        while len(samples) < 200 and sum(samples) < 5000:
            block = os.urandom(4096)
            started = time.monotonic()
            file.write(block)
            os.fdatasync(file)
            samples.append(round((time.monotonic() - started) * 1000, 2))
    return samples


def listen(port):
    """Discard the data of each connection, and acknowledge its end."""
    dual_stack = socket.has_dualstack_ipv6()
    family = socket.AF_INET6 if dual_stack else socket.AF_INET
    buffer = bytearray(BLOCK_BYTES)
    while True:
        # A migration may hold the port. An exit would start the cleanup, so try again.
        with suppress(OSError), socket.create_server(("", int(port)), family=family, dualstack_ipv6=dual_stack) as server:
            while True:
                with server.accept()[0] as connection, suppress(OSError):
                    connection.settimeout(STALL_SECONDS / 2)
                    while connection.recv_into(buffer):
                        pass
                    connection.sendall(b".")
        time.sleep(1)


def links(peers_json):
    """Measure the path to each peer."""
    peers = json.loads(peers_json)
    return [dict(peer, **_link(peer, seconds=min(1, 8 / len(peers)))) for peer in peers]


def _link(peer, seconds):
    address, found = peer["address"], {}
    try:
        socket.create_connection((address, peer["migration_port"]), CONNECT_SECONDS).close()
    except ConnectionRefusedError:
        pass  # the packet has arrived, and a node listens only while it expects data
    except OSError as error:
        found["migration_error"] = str(error)
    try:
        with socket.create_connection((address, peer["probe_port"]), CONNECT_SECONDS) as connection:
            found["mbit_per_second"] = _bandwidth(connection, seconds)
    except OSError as error:
        found["probe_error"] = str(error)
    # After the transfer, the kernel also knows a smaller MTU that a router has reported.
    with suppress(OSError):
        found["mtu"] = _path_mtu(address, peer["probe_port"])
    return found


def _bandwidth(connection, seconds):
    """Return the rate in Mbit/s, or None if the transfer stalls."""
    block, sent = os.urandom(BLOCK_BYTES), 0
    connection.settimeout(STALL_SECONDS)
    started = time.monotonic()
    try:
        while not sent or time.monotonic() - started < seconds:
            sent += connection.send(block)
        connection.shutdown(socket.SHUT_WR)
        if connection.recv(1) != b".":
            return None
    except OSError:
        return None
    return round(sent * 8 / 1e6 / (time.monotonic() - started))


def _path_mtu(address, port):
    target = socket.getaddrinfo(address, port, type=socket.SOCK_DGRAM)[0]
    with socket.socket(target[0], socket.SOCK_DGRAM) as udp:
        udp.connect(target[4])
        if udp.family == socket.AF_INET6:
            return udp.getsockopt(socket.IPPROTO_IPV6, IPV6_MTU)
        return udp.getsockopt(socket.IPPROTO_IP, IP_MTU)


def main():
    commands = {command.__name__: command for command in (describe, doctor, flush, listen, links)}
    try:
        print(json.dumps(commands[sys.argv[1]](*sys.argv[2:])))
    except OSError as error:
        sys.exit(str(error))


if __name__ == "__main__":
    main()
