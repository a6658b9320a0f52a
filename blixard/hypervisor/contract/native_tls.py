"""Defines how two nodes set up a live migration over QEMU's native TLS.

Without native TLS, all data passes through a tunnel between the two nodes. With native TLS, the two
QEMU processes connect to each other directly. The tunnel then carries only the heartbeat, libvirt's
control connection, and the files that libvirt does not migrate.

The calls are made in this order: `check_ready` on the source, `answer_probe` on the target, `probe`
on the source, `admit` on the target, and `OutgoingAttempt.start` on the source. Each call raises
`unavailable_error` if the migration has to use the tunnel instead.
"""

from __future__ import annotations

from typing import Annotated, NamedTuple, Protocol

import msgspec

from blixard.hypervisor.contract.migration import MigrationSockets, NativeEndpoint
from blixard.hypervisor.contract.tunnels import Tunnel
from blixard.model.errors import BlixardError, Code
from blixard.model.formats.tunnel_offer import TunnelOffer

NATIVE_FIELD = "native_tls"
"""The `field` of errors after which the migration must use the tunnel instead of native TLS."""
BUSY_SECONDS = 20.0
"""How long a migration waits to lock the certificate directory before it uses the tunnel instead.

QEMU loads its certificates from one directory per host, which each migration locks while it starts.
"""

Port = Annotated[int, msgspec.Meta(ge=1, le=65535)]


class PortPair(NamedTuple):
    """The TCP ports on which the target's QEMU receives the disks and the memory."""

    disks: Port
    memory: Port


class ProbeOffer(msgspec.Struct, frozen=True, kw_only=True):
    """Where the target listens for a probe, the source's test that the ports are reachable.

    An empty `host` means the address that the target has as a cluster member.

    `compression_threads` is how many threads can decompress memory at once. It is 0 if the target
    refuses compression. Only a target that accepts compression lets the source measure the link.
    """

    host: str
    ports: PortPair
    compression_threads: int = 0


class NativeRequest(msgspec.Struct, frozen=True, kw_only=True):
    """The source's request: the probed ports, and its public key (PEM) for this attempt.

    `multifd` promises that the source uses multifd, without which native TLS can crash QEMU.
    It is always true, and a target of version 0.19.0 refuses a request without it.
    """

    ports: PortPair
    public_key: bytes
    multifd: bool = True


class NativeOffer(msgspec.Struct, frozen=True, kw_only=True):
    """The target's reply to a `NativeRequest`. See `NativeEndpoint`. Certificates are PEM."""

    server_name: str
    ca: bytes
    client_certificate: bytes
    channels: int


class OutgoingAttempt(Protocol):
    """The source's side of one attempt. Must be closed after `lock` or `start`.

    `link_rate` is the rate of the link to the target in MiB/s; 0 if it was not measured, or is too
    high to measure.
    """

    request: NativeRequest
    link_rate: int

    async def lock(self) -> None:
        """Lock this host's certificate directory now, instead of in `start`.

        Each host has one such directory. An attempt holds the lock until QEMU has loaded the
        certificates, which takes about a second.

        :raises BlixardError: `busy_error` if another attempt still holds the lock after
            `BUSY_SECONDS`.
        """

    async def start(self, offer: NativeOffer, tunnel: Tunnel) -> NativeEndpoint:
        """Install the certificates for QEMU. QEMU's connections are reset when `tunnel` ends."""

    async def close(self) -> None:
        """Reset QEMU's connections and remove the certificates. Idempotent."""


class NativeTls(Protocol):
    """Native TLS on one node."""

    @property
    def compression_threads(self) -> int:
        """How many threads can compress or decompress memory at once; 0 if that is turned off."""

    def check_ready(self) -> None:
        """Check that this node's settings and host allow native TLS."""

    def answer_probe(self, source: str) -> ProbeOffer:
        """On the target: listen on two free ports for a few seconds, for a probe by `source`."""

    async def probe(
        self, target: str, offer: ProbeOffer, *, measure_link: bool = False
    ) -> OutgoingAttempt:
        """On the source: test that the target's ports are reachable, and return a new attempt.

        :param measure_link: also determine the rate of the link, or reuse a recent measurement.
        """

    async def admit(
        self, source: str, operation: str, sockets: MigrationSockets, request: NativeRequest
    ) -> tuple[TunnelOffer, NativeOffer]:
        """On the target: like `Tunnels.admit`, and also install the certificates for QEMU.

        QEMU's connections are reset when the tunnel ends.

        :raises BlixardError: `busy_error` if the call should be repeated.
        """


def unavailable_error(reason: str) -> BlixardError:
    """Return the error for a migration that cannot use native TLS."""
    return BlixardError(Code.UNAVAILABLE, reason, field=NATIVE_FIELD)


def busy_error(node: str) -> BlixardError:
    """Return the error for a certificate directory that other migrations are using."""
    message = f"other migrations are still starting on node {node}"
    return BlixardError(Code.CONFLICT, message, field=NATIVE_FIELD)
