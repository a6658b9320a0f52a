"""Simulates hosts behind one switch, each with a given bandwidth in both directions.

The hosts are network namespaces joined by a bridge. Both ends of each link are shaped. Two
regions are two bridges, joined by another shaped link.
"""

from __future__ import annotations

import ctypes
import json
import os
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from bench.report import CannotMeasure

_PREFIX = "bench"
INTERFACE = "cable0"
_CLONE_NEWNET = 0x40000000
_libc = ctypes.CDLL(None, use_errno=True)


@dataclass(frozen=True)
class NetHost:
    """One host's network."""

    namespace: str
    address: str
    mbit: int

    def command(self, *arguments: str) -> list[str]:
        """Wrap a command so that it runs in this host's namespace."""
        return ["ip", "netns", "exec", self.namespace, *arguments]

    @contextmanager
    def enter_namespace(self) -> Iterator[None]:
        """Move this thread into the host's namespace for the duration of the block."""
        with (
            Path("/proc/thread-self/ns/net").open("rb") as here,
            Path("/run/netns", self.namespace).open("rb") as target,
        ):
            _enter(target.fileno())
            try:
                yield
            finally:
                _enter(here.fileno())

    def cut(self) -> None:
        """Take the host's link down."""
        _ip("-n", self.namespace, "link", "set", INTERFACE, "down")

    def sent_bytes(self) -> int:
        """Return the bytes that the host's interface has sent, including headers."""
        shown = _ip(
            "netns", "exec", self.namespace, "cat", "/sys/class/net/cable0/statistics/tx_bytes"
        )
        return int(shown)


@contextmanager
def hosts(mbits: Sequence[int]) -> Iterator[list[NetHost]]:
    """Yield one host for each bandwidth in Mbit/s, and remove the hosts afterwards.

    :raises CannotMeasure: if namespaces cannot be created.
    """
    with _switch("bridge") as switch:
        yield [_attach(switch, "bridge", number, rate) for number, rate in enumerate(mbits)]


@dataclass(frozen=True)
class Regions:
    """Two groups of hosts, whose bridges are joined by one link."""

    home: list[NetHost]
    far: list[NetHost]
    switch: str

    def crossed_bytes(self) -> int:
        """Return the bytes that the link has carried in both directions, including headers."""
        return sum(
            int(
                json.loads(_run("tc", "-n", self.switch, "-s", "-j", "qdisc", "show", "dev", end))[
                    0
                ]["bytes"]
            )
            for end in ("home-end", "far-end")
        )


@contextmanager
def regions(hosts_each: int, mbit: int, link_mbit: int) -> Iterator[Regions]:
    """Yield two regions, and remove them afterwards.

    :raises CannotMeasure: if namespaces cannot be created.
    """
    with _switch("home", "far") as switch:
        _ip("-n", switch, "link", "add", "home-end", "type", "veth", "peer", "name", "far-end")
        for bridge in ("home", "far"):
            _ip("-n", switch, "link", "set", "dev", f"{bridge}-end", "master", bridge, "up")
            _shape(switch, f"{bridge}-end", link_mbit)
        nets = [
            _attach(switch, "home" if number < hosts_each else "far", number, mbit)
            for number in range(2 * hosts_each)
        ]
        yield Regions(nets[:hosts_each], nets[hosts_each:], switch)


@contextmanager
def _switch(*bridges: str) -> Iterator[str]:
    """Yield a namespace with these bridges. Remove it and all hosts afterwards."""
    if os.geteuid():
        raise CannotMeasure("network namespaces need root")
    _remove_namespaces()
    try:
        switch = f"{_PREFIX}-{os.getpid()}-switch"
        _ip("netns", "add", switch)
        for bridge in bridges:
            _ip("-n", switch, "link", "add", "name", bridge, "type", "bridge")
            _ip("-n", switch, "link", "set", "dev", bridge, "up")
        yield switch
    finally:
        _remove_namespaces()


def _attach(switch: str, bridge: str, number: int, mbit: int) -> NetHost:
    host = NetHost(f"{_PREFIX}-{os.getpid()}-{number}", f"10.77.0.{number + 1}", mbit)
    port = f"port{number}"
    _ip("netns", "add", host.namespace)
    _ip(
        "-n", switch, "link", "add", port, "type", "veth",
        "peer", "name", INTERFACE, "netns", host.namespace,
    )  # fmt: skip
    _ip("-n", switch, "link", "set", port, "master", bridge, "up")
    _shape(switch, port, mbit)
    _shape(host.namespace, INTERFACE, mbit)
    _ip("-n", host.namespace, "address", "add", f"{host.address}/24", "dev", INTERFACE)
    for device in (INTERFACE, "lo"):
        _ip("-n", host.namespace, "link", "set", device, "up")
    return host


def _shape(namespace: str, device: str, mbit: int) -> None:
    _run(
        "tc", "-n", namespace, "qdisc", "add", "dev", device, "root",
        "tbf", "rate", f"{mbit}mbit", "burst", "128kb", "latency", "50ms",
    )  # fmt: skip


def _remove_namespaces() -> None:
    """Remove the namespaces of this process, and of benchmark processes that no longer exist."""
    for line in _ip("netns", "list").splitlines():
        name = line.split()[0]
        prefix, _, rest = name.partition("-")
        owner = rest.partition("-")[0]
        is_ours = prefix == _PREFIX and owner.isdecimal()
        if is_ours and (int(owner) == os.getpid() or not Path("/proc", owner).exists()):
            with suppress(CannotMeasure):
                _ip("netns", "delete", name)


def _ip(*arguments: str) -> str:
    return _run("ip", *arguments)


def _run(*arguments: str) -> str:
    done = subprocess.run(arguments, capture_output=True, text=True, check=False)
    if done.returncode:
        raise CannotMeasure(f"{' '.join(arguments)}: {done.stderr.strip()}")
    return done.stdout


def _enter(namespace: int) -> None:
    if _libc.setns(namespace, _CLONE_NEWNET):
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))
