"""Checks settings for conflicts, and lists unimplemented settings."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from itertools import combinations

from blixard.config.formats import FORMATS, is_unspecified, parse_bind_address, relay_origin
from blixard.config.keys import format_value
from blixard.config.settings import Cluster, Migration, Settings

# sockaddr_un.sun_path has 108 bytes, the last one for the terminating NUL (unix(7)).
SOCKET_PATH_BYTES_MAX = 107
RELAYS_MAX = 4
STANDBY_ADDRESSES_MAX = 3


@dataclass(frozen=True)
class Conflict:
    """A conflict between individually valid settings: the keys involved and an explanation."""

    keys: tuple[str, ...]
    message: str


def find_conflicts(settings: Settings) -> Iterator[Conflict]:
    """Yield all conflicts in `settings`, which must be a result of `with_derived_defaults`."""
    if not FORMATS["name"].accepts(settings.node.name):
        yield Conflict(
            ("node.name",),
            f"the host name yields {format_value(settings.node.name)}, which is not a valid node "
            f"name ({FORMATS['name'].expected}): set node.name",
        )
    for table in ("images", "notifications"):
        yield from _unpaired(table, getattr(settings, table), "proxy_user", "proxy_password_file")
    grpc, http = settings.transport.grpc, settings.transport.http
    listeners = {
        "cluster.bind_address": settings.cluster.bind_address,
        "transport.http.bind_address": http.bind_address,
        "transport.grpc.bind_address": grpc.bind_address,
        "p2p.bind_address": settings.p2p.bind_address,
    }
    # Check the migration address for a port conflict only if it differs from the default. A
    # configuration from before that setting existed may use the default port for another listener,
    # and must still load.
    if settings.migration.bind_address != Migration().bind_address:
        listeners["migration.bind_address"] = settings.migration.bind_address
    for (key, address), (other, other_address) in combinations(listeners.items(), 2):
        if _is_same_listener(address, other_address):
            yield Conflict(
                (key, other),
                f"{format_value(address)} conflicts with {other} {format_value(other_address)}: "
                "give them "
                "different ports",
            )
    if settings.cluster.join and not settings.cluster.join_token_file:
        yield Conflict(
            ("cluster.join", "cluster.join_token_file"),
            "joining requires an enrolment token: set cluster.join_token_file",
        )
    if settings.transport.mode == "iroh" and not settings.transport.iroh.enabled:
        yield Conflict(
            ("transport.mode", "transport.iroh.enabled"),
            '"iroh" with transport.iroh.enabled = false disables all transports: change one of '
            "the two settings",
        )
    # Reject an encryption key whose backup store is not configured. Otherwise, a misspelled store
    # name in backup.keys would leave the intended store unencrypted.
    stores, buckets = settings.backup.stores.keys(), settings.backup.buckets.keys()
    for store in sorted(settings.backup.keys.keys() - stores - buckets):
        yield Conflict(
            ("backup.keys", "backup.stores", "backup.buckets"),
            f"{format_value(store)} is not a store: use a name from backup.stores or "
            "backup.buckets",
        )
    for store in sorted(stores & buckets):
        yield Conflict(
            ("backup.buckets", "backup.stores"),
            f"{format_value(store)} is also in backup.stores: give the bucket another name",
        )
    yield from _standby_address_conflicts(settings.cluster)
    yield from _relay_conflicts(settings)
    yield from _etcd_conflicts(settings)
    yield from _unpaired("tls", settings.tls, "certificate_file", "key_file")
    yield from _oidc_conflicts(settings)
    if grpc.unix_socket == http.unix_socket:
        yield Conflict(
            ("transport.http.unix_socket", "transport.grpc.unix_socket", "node.run_dir"),
            f"transport.grpc.unix_socket is the same path, {format_value(grpc.unix_socket)}",
        )
    for transport, path in (("grpc", grpc.unix_socket), ("http", http.unix_socket)):
        length = len(os.fsencode(path))
        if length > SOCKET_PATH_BYTES_MAX:
            yield Conflict(
                (f"transport.{transport}.unix_socket", "node.run_dir"),
                f"the path {format_value(path)} is {length} bytes long; the limit for a socket "
                f"path is {SOCKET_PATH_BYTES_MAX}",
            )


def _standby_address_conflicts(cluster: Cluster) -> Iterator[Conflict]:
    standby, key = cluster.standby_addresses, "cluster.standby_addresses"
    if not standby:
        return
    if len(standby) > STANDBY_ADDRESSES_MAX:
        yield Conflict((key,), f"too many addresses: list at most {STANDBY_ADDRESSES_MAX}")
    # A detected address follows the routes, so it would change when the preferred network fails.
    if not cluster.advertise_address:
        yield Conflict(
            (key, "cluster.advertise_address"),
            "requires a preferred address: set cluster.advertise_address",
        )
    addresses = (cluster.advertise_address, *standby)
    for address in sorted({address for address in standby if addresses.count(address) > 1}):
        yield Conflict(
            (key, "cluster.advertise_address"),
            f"{format_value(address)} is listed twice: give one address for each network",
        )
    host, port = parse_bind_address(cluster.bind_address)
    has_ipv6 = any(address.startswith("[") for address in standby)
    if not is_unspecified(host) or (has_ipv6 and ":" not in host):
        wildcard = "[::]" if has_ipv6 or ":" in host else "0.0.0.0"  # noqa: S104 - only advice
        yield Conflict(
            (key, "cluster.bind_address"),
            "the cluster listener does not accept connections at these addresses: set "
            f'cluster.bind_address to "{wildcard}:{port}"',
        )


def _relay_conflicts(settings: Settings) -> Iterator[Conflict]:
    iroh, key = settings.transport.iroh, "transport.iroh.fallback_relays"
    if iroh.fallback_relays and not iroh.home_relay:
        yield Conflict((key,), "requires a home relay: set transport.iroh.home_relay")
    if len(iroh.fallback_relays) >= RELAYS_MAX:
        yield Conflict((key,), f"too many relays: list at most {RELAYS_MAX - 1}")


def _etcd_conflicts(settings: Settings) -> Iterator[Conflict]:
    """Yield conflicts in the etcd settings: missing endpoints, or incomplete credentials."""
    etcd = settings.consensus.etcd
    if not etcd.endpoints:
        yield Conflict(
            ("consensus.etcd.endpoints",),
            "must not be empty: give an etcd URL, or keep the default",
        )
    yield from _unpaired("consensus.etcd", etcd, "cert_file", "key_file")
    yield from _unpaired("consensus.etcd", etcd, "user", "password_file")


def _oidc_conflicts(settings: Settings) -> Iterator[Conflict]:
    oidc = settings.oidc
    yield from _unpaired("oidc", oidc, "issuer", "client_id")
    for name in ("groups", "label", "user_claim", "groups_claim"):
        if oidc.issuer and not getattr(oidc, name):
            yield Conflict(
                (f"oidc.{name}", "oidc.issuer"), "must not be empty, because oidc.issuer is set"
            )


def _unpaired(table: str, group: object, first: str, second: str) -> Iterator[Conflict]:
    """Yield a conflict if only one of two settings that belong together is set."""
    if bool(getattr(group, first)) != bool(getattr(group, second)):
        present, missing = (first, second) if getattr(group, first) else (second, first)
        yield Conflict(
            (f"{table}.{present}", f"{table}.{missing}"),
            f"requires {table}.{missing}: set both, or neither",
        )


def _is_same_listener(address: str, other: str) -> bool:
    (host, port), (other_host, other_port) = parse_bind_address(address), parse_bind_address(other)
    wildcard = is_unspecified(host) or is_unspecified(other_host)
    return port == other_port != 0 and (wildcard or host == other_host)


@dataclass(frozen=True)
class Unimplemented:
    """A feature that a setting can request, but that is not implemented.

    `warning` is shown if `is_requested` returns True for the setting's value.
    """

    is_requested: Callable[[object], bool]
    warning: str


UNIMPLEMENTED: Mapping[str, Unimplemented] = {
    "transport.iroh.home_relay": Unimplemented(
        lambda url: bool(url) and not relay_origin(str(url)),
        "a relay is used only if its URL has the form https://HOST or https://HOST:PORT",
    ),
}
