"""Parses the addresses at which a daemon listens.

scripts/write-generated copies this file verbatim into the Ansible collection. This file must
therefore use only the standard library, and run on the Python versions of Ansible's managed hosts.
"""

from __future__ import annotations

import re
from typing import NamedTuple

from blixard.model.syntax.parse import SpellingError, bracketed

DEFAULT_SOCKET = "/run/blixard/api.sock"
DEFAULT_ENDPOINT = f"unix://{DEFAULT_SOCKET}"
DEFAULT_PORTS = {"https": 8001, "grpc": 7001, "quic": 7002}
"""The default port of each TLS scheme."""
SOCKETS = ("unix", "grpc+unix")
SEARCHES = ("dns", "mdns")
"""The schemes of discovery addresses, which resolve to endpoints."""
DNS_PORT = 53
FORMS = (
    "unix:///PATH, https://HOST:PORT, grpc://HOST:PORT, quic://HOST:PORT, ssh://USER@HOST, "
    "dns:NAME or mdns:"
)

_HOST = re.compile(r"(?!-)[A-Za-z0-9._-]{1,253}")
_IPV6 = re.compile(r"[0-9A-Fa-f:.]{2,45}(%[A-Za-z0-9._-]{1,15})?")
_CLUSTER = re.compile(r"[A-Za-z0-9-]{1,63}")
_USER = re.compile(r"(?!-)[A-Za-z0-9._+@\\-]{1,64}")
_PASSWORD = re.compile(r"//[^/@]*:[^/@]*@")


class AddressError(ValueError):
    """An invalid address. The message names the invalid part, and never includes a password."""


class Address(NamedTuple):
    """An endpoint: the `path` of a Unix socket, or the `host` and `port` of a listener.

    For ssh, `path` is the socket on the remote host. If `port` is 0 or `user` is empty, OpenSSH's
    configuration provides the value. For dns, `path` is the name to look up, and `host` and `port`
    optionally name the DNS server. For mdns, `path` is the cluster's ID, or empty for any cluster.
    """

    scheme: str
    path: str = ""
    host: str = ""
    port: int = 0
    user: str = ""

    @property
    def is_unix(self) -> bool:
        """Whether this is a local Unix socket, where the caller's UID is the credential."""
        return self.scheme in SOCKETS

    @property
    def is_tls(self) -> bool:
        """Whether a token and the cluster's CA are needed."""
        return self.scheme in DEFAULT_PORTS

    @property
    def is_search(self) -> bool:
        """Whether this is a discovery address, which resolves to endpoints."""
        return self.scheme in SEARCHES

    def __str__(self) -> str:
        user = f"{self.user}@" if self.user else ""
        host = f"[{self.host}]" if ":" in self.host else self.host
        port = f":{self.port}" if self.port else ""
        path = "" if self.scheme == "ssh" and self.path == DEFAULT_SOCKET else self.path
        if self.is_search:
            return f"{self.scheme}://{host}{port}/{path}" if host else f"{self.scheme}:{path}"
        return f"{self.scheme}://{user}{host}{port}{path}"


def read_all(text: str) -> tuple[Address, ...]:
    """Parse comma-separated endpoints, in order of preference.

    :raises AddressError: naming the invalid part.
    """
    if _PASSWORD.search(text):
        raise AddressError("an address must not contain a password")
    found = [read(part.strip()) for part in text.split(",")]
    return tuple(dict.fromkeys(found))


def read(text: str) -> Address:
    """Parse one endpoint.

    :raises AddressError: naming the invalid part.
    """
    if not text:
        raise AddressError(f"an address is empty: use {FORMS}")
    scheme, colon, after = text.partition(":")
    scheme = scheme.lower()  # RFC 3986, 3.1
    rest = after[2:] if after.startswith("//") else after
    if scheme in SEARCHES:
        return _parse_discovery(scheme, after, text)
    if scheme in SOCKETS and colon:  # gRPC and systemd write unix:/PATH
        return _parse_socket(scheme, rest, text)
    if not after.startswith("//"):
        raise AddressError(f"{_quote(text)} has no scheme: use {FORMS}")
    if scheme == "ssh":
        return _parse_ssh(rest, text)
    if scheme in DEFAULT_PORTS:
        return _parse_listener(scheme, rest, text)
    if scheme == "http":
        raise AddressError(f"{_quote(text)} would send the token unencrypted: use https://")
    raise AddressError(f"{_quote(text)} has an unknown scheme, {scheme!r}: use {FORMS}")


def _parse_socket(scheme: str, path: str, text: str) -> Address:
    if not path.startswith("/"):
        raise AddressError(f"{_quote(text)}: a socket path must be absolute: {scheme}:///PATH")
    return Address(scheme, path=_check_path(path, text))


def _parse_ssh(rest: str, text: str) -> Address:
    place, slash, path = rest.partition("/")
    user, at, place = place.rpartition("@")
    if at and not _USER.fullmatch(user):
        raise AddressError(f"{_quote(text)}: the part before the @ is not a valid user name")
    host, port = _split_host_port(place, text)
    socket = _check_path(slash + path, text) if path else DEFAULT_SOCKET
    return Address("ssh", path=socket, host=host, port=port, user=user)


def _parse_listener(scheme: str, rest: str, text: str) -> Address:
    if "@" in rest:
        raise AddressError(f"{_quote(text)} contains a user name, which only ssh:// accepts")
    place, path = rest.partition("/")[::2]
    if path:
        raise AddressError(
            f"{_quote(text)} must have only a host and a port, but has the path {'/' + path!r}"
        )
    host, port = _split_host_port(place, text)
    return Address(scheme, host=host.lower(), port=port or DEFAULT_PORTS[scheme])


def _parse_discovery(scheme: str, name: str, text: str) -> Address:
    if scheme == "mdns":
        if name and not _CLUSTER.fullmatch(name):
            raise AddressError(
                f"{_quote(text)}: {name!r} is not a valid cluster ID; use mdns: without an ID to "
                "find any cluster"
            )
        return Address(scheme, path=name.lower())
    host, port = "", 0
    if name.startswith("//"):
        place, name = name[2:].partition("/")[::2]
        host, port = _split_host_port(place, text)
        port = port or DNS_PORT
    if not _HOST.fullmatch(name):
        raise AddressError(
            f"{_quote(text)}: {name!r} is not a valid DNS name: write it like dns:example.org"
        )
    return Address(scheme, path=name.lower(), host=host, port=port)


def _check_path(path: str, text: str) -> str:
    if "?" in path or "#" in path or not path.isprintable():
        raise AddressError(f"{_quote(text)}: the path has a ?, a # or an unprintable character")
    return path


def _split_host_port(authority: str, text: str) -> tuple[str, int]:
    """Split HOST[:PORT]. The port is 0 if it is not given."""
    try:
        authority = bracketed(authority)
    except SpellingError as error:
        raise AddressError(str(error)) from None
    if authority.startswith("["):
        host, closed, port = authority[1:].partition("]")
        if not closed or not _IPV6.fullmatch(host) or port[:1] not in ("", ":"):
            raise AddressError(f"{_quote(text)}: the brackets do not contain a valid IPv6 address")
        return host, _parse_port(port[1:], text) if port else 0
    host, colon, port = authority.partition(":")
    if ":" in port:
        raise AddressError(
            f"{_quote(text)}: not a valid IPv6 address: write it like [fd00::1]:8001"
        )
    if not host:
        raise AddressError(f"{_quote(text)} has no host")
    if not _HOST.fullmatch(host):
        raise AddressError(f"{_quote(text)}: {host!r} is not a valid host name")
    return host, _parse_port(port, text) if colon else 0


def _parse_port(port: str, text: str) -> int:
    if not re.fullmatch("[0-9]{1,5}", port) or not 0 < int(port) < 65536:
        raise AddressError(f"{_quote(text)}: the port {port!r} is not a number from 1 to 65535")
    return int(port)


def _quote(text: str) -> str:
    """Format an address for an error message.

    The part before an @ is omitted, because it may be a secret.
    """
    scheme, found, rest = text.rpartition("://")
    return repr(f"{scheme}{found}{rest.rpartition('@')[2]}")
