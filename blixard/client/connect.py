"""Opens the transport for an address. Each transport is imported only when it is used."""

from __future__ import annotations

from collections.abc import Callable, Iterable

from blixard.client.address import Address, Credentials, read_ca, tls_context
from blixard.client.token_check import TokenCheckedEndpoint
from blixard.model.errors import invalid
from blixard.model.syntax import validate
from blixard.transport.endpoint import Endpoint


def open_wire(address: Address, credentials: Credentials) -> Endpoint:
    """Return a transport client for an address. The client connects on its first call.

    :raises BlixardError: INVALID_ARGUMENT if a TLS address has no token, the CA file is unusable,
        or the caller name is invalid.
    """
    validate.caller(credentials.caller)
    has_certificate = credentials.cert_file and address.scheme in {"https", "quic"}
    if address.is_tls and not credentials.token and not has_certificate:
        raise invalid("token", f"{address} requires an API token")
    wire = _OPENERS[address.scheme](address, credentials)
    if credentials.token and not address.is_tls:
        return TokenCheckedEndpoint(wire, str(address))
    return wire


def check_searches(addresses: Iterable[Address], credentials: Credentials) -> None:
    """Require credentials and a CA for discovery addresses (``dns:`` and ``mdns:``).

    Anyone on the network can answer a DNS lookup, so only the CA can show that a discovered node is
    genuine.

    :raises BlixardError: INVALID_ARGUMENT, naming the missing argument.
    """
    for address in addresses:
        if address.is_search and not (credentials.token or credentials.cert_file):
            raise invalid("token", f"{address} requires an API token")
        if address.is_search and not credentials.ca_file:
            raise invalid("ca_file", f"{address} requires the cluster's CA certificate")


def _open_http(address: Address, credentials: Credentials) -> Endpoint:
    from blixard.transport.http.client import HttpClient  # noqa: PLC0415

    if address.is_unix:
        return HttpClient.unix(address.path, token=credentials.token, caller=credentials.caller)
    return HttpClient.tls(
        address.host,
        address.port,
        token=credentials.token,
        ca=tls_context(credentials),
        caller=credentials.caller,
    )


def _open_grpc(address: Address, credentials: Credentials) -> Endpoint:
    from blixard.transport.grpc.client import GrpcClient  # noqa: PLC0415

    if address.is_unix:
        return GrpcClient.unix(address.path, token=credentials.token, caller=credentials.caller)
    return GrpcClient.tls(
        address.host,
        address.port,
        token=credentials.token,
        ca=read_ca(credentials),
        caller=credentials.caller,
    )


def _open_quic(address: Address, credentials: Credentials) -> Endpoint:
    from blixard.client.quic import QuicCaller  # noqa: PLC0415

    return QuicCaller(address, credentials)


def _open_ssh(address: Address, credentials: Credentials) -> Endpoint:
    from blixard.transport.http.client import HttpClient  # noqa: PLC0415

    try:
        from blixard.client.ssh.tunnel import Tunnel  # noqa: PLC0415 - optional dependency
    except ImportError as error:
        raise invalid(
            "endpoint",
            f"{address} needs the Python package paramiko ({error}): pip install paramiko",
        ) from error
    return HttpClient.from_dialler(
        Tunnel(address), str(address), token=credentials.token, caller=credentials.caller
    )


_OPENERS: dict[str, Callable[[Address, Credentials], Endpoint]] = {
    "unix": _open_http,
    "https": _open_http,
    "grpc+unix": _open_grpc,
    "grpc": _open_grpc,
    "quic": _open_quic,
    "ssh": _open_ssh,
}
"""Maps each address scheme to the function that opens its transport."""
