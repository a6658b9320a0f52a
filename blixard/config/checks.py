"""Checks settings for conflicts, and lists unimplemented settings and renamed values."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from itertools import combinations

from blixard.config.forms import FORMS, is_unspecified, parse_bind_address
from blixard.config.keys import show
from blixard.config.settings import Migration, Settings

# sockaddr_un.sun_path has 108 bytes, the last one for the terminating NUL (unix(7)).
SOCKET_PATH_BYTES_MAX = 107


@dataclass(frozen=True)
class Clash:
    """A conflict between individually valid settings: the keys involved and an explanation."""

    keys: tuple[str, ...]
    text: str


def clashes(settings: Settings) -> Iterator[Clash]:
    """Yield all conflicts between settings. Derived defaults must already be filled in."""
    if not FORMS["name"].accepts(settings.node.name):
        yield Clash(
            ("node.name",),
            f"the host name yields {show(settings.node.name)}, which is not a valid node name "
            f"({FORMS['name'].expected}): set node.name",
        )
    grpc, http = settings.transport.grpc, settings.transport.http
    listeners = {
        "cluster.bind_address": settings.cluster.bind_address,
        "transport.http.bind_address": http.bind_address,
        "transport.grpc.bind_address": grpc.bind_address,
        "p2p.bind_address": settings.p2p.bind_address,
    }
    # Skip the default migration address: a configuration older than that setting may already use
    # its port for another listener.
    if settings.migration.bind_address != Migration().bind_address:
        listeners["migration.bind_address"] = settings.migration.bind_address
    for (key, address), (other, taken) in combinations(listeners.items(), 2):
        if _same_port(address, taken):
            yield Clash(
                (key, other),
                f"{show(address)} conflicts with {other} {show(taken)}: give them different ports",
            )
    if settings.cluster.join and not settings.cluster.join_token_file:
        yield Clash(
            ("cluster.join", "cluster.join_token_file"),
            "joining requires an enrolment token: set cluster.join_token_file",
        )
    if settings.transport.mode == "iroh" and not settings.transport.iroh.enabled:
        yield Clash(
            ("transport.mode", "transport.iroh.enabled"),
            '"iroh" with transport.iroh.enabled = false disables all transports: change one of '
            "the two settings",
        )
    yield from _etcd_clashes(settings)
    if grpc.unix_socket == http.unix_socket:
        yield Clash(
            ("transport.http.unix_socket", "transport.grpc.unix_socket", "node.run_dir"),
            f"transport.grpc.unix_socket is the same path, {show(grpc.unix_socket)}",
        )
    for wire, path in (("grpc", grpc.unix_socket), ("http", http.unix_socket)):
        length = len(os.fsencode(path))
        if length > SOCKET_PATH_BYTES_MAX:
            yield Clash(
                (f"transport.{wire}.unix_socket", "node.run_dir"),
                f"the path {show(path)} is {length} bytes long; the limit for a socket path is "
                f"{SOCKET_PATH_BYTES_MAX}",
            )


def _etcd_clashes(settings: Settings) -> Iterator[Clash]:
    """Yield conflicts in the etcd settings: no endpoints, or half of a pair of credentials."""
    etcd = settings.consensus.etcd
    if not etcd.endpoints:
        yield Clash(
            ("consensus.etcd.endpoints",),
            "must not be empty: give an etcd URL, or keep the default",
        )
    for first, second in (("cert_file", "key_file"), ("user", "password_file")):
        if bool(getattr(etcd, first)) != bool(getattr(etcd, second)):
            set_, missing = (first, second) if getattr(etcd, first) else (second, first)
            yield Clash(
                (f"consensus.etcd.{set_}", f"consensus.etcd.{missing}"),
                f"requires consensus.etcd.{missing}: set both, or neither",
            )


def _same_port(address: str, other: str) -> bool:
    (host, port), (other_host, other_port) = parse_bind_address(address), parse_bind_address(other)
    wildcard = is_unspecified(host) or is_unspecified(other_host)
    return port == other_port != 0 and (wildcard or host == other_host)


@dataclass(frozen=True)
class NotYet:
    """An unimplemented feature: a test for values that request it, and the warning to show."""

    asks: Callable[[object], bool]
    text: str


NOT_YET: Mapping[str, NotYet] = {
    "transport.iroh.home_relay": NotYet(
        bool, "relays are not supported in this version; nodes must reach each other directly"
    ),
}

RENAMED: Mapping[tuple[str, str], str] = {("consensus.engine", "single"): "raft"}
"""Maps a key and a deprecated value to the value's current name."""
