"""Logs in over SSH with paramiko, following OpenSSH's conventions. Blocking I/O.

The host key must be in the user's known_hosts before any credential is sent. An unknown host key is
never accepted, regardless of StrictHostKeyChecking. User keys come from the SSH agent and from
files.
"""

from __future__ import annotations

import base64
import binascii
import logging
import socket
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import TypeVar

import paramiko

from blixard.client.ssh.route import Route
from blixard.client.ssh.sockets import Transport
from blixard.images.remote.known_hosts import (
    KnownKeys,
    fingerprint,
    format_host,
    known_keys,
    usable_algorithms,
)
from blixard.model.errors import BlixardError, Code

T = TypeVar("T")

LOGIN_SECONDS = 30.0
KEEPALIVE_SECONDS = 15

# Add a null handler, because Python prints the tracebacks that paramiko logs if no handler is
# installed.
logging.getLogger("paramiko").addHandler(logging.NullHandler())


def log_in(route: Route, sock: socket.socket | paramiko.Channel) -> Transport:
    """Log in over a connection, and close the connection on failure.

    :raises BlixardError: for field ``endpoint``: UNAUTHENTICATED if host key verification or user
        authentication fails, UNAVAILABLE if the connection breaks.
    """
    transport = None
    try:
        transport = translated(route, lambda: Transport(sock))
        transport.banner_timeout = transport.handshake_timeout = LOGIN_SECONDS
        transport.auth_timeout = LOGIN_SECONDS
        _verify_host(transport, route, _load_known_hosts(route))
        _authenticate(transport, route)
        transport.set_keepalive(KEEPALIVE_SECONDS)
    except BaseException:
        (transport or sock).close()
        raise
    return transport


def translated(route: Route, call: Callable[[], T]) -> T:
    """Run a paramiko call, and translate connection errors to UNAVAILABLE."""
    try:
        return call()
    except (paramiko.AuthenticationException, paramiko.ssh_exception.IncompatiblePeer):
        raise
    except (OSError, EOFError, paramiko.SSHException) as error:
        raise broken(str(route), str(error)) from error


def broken(where: str, reason: str) -> BlixardError:
    """Return the UNAVAILABLE error for a failed SSH connection, with a command to diagnose it."""
    return BlixardError(
        Code.UNAVAILABLE,
        f"the SSH connection to {where} failed: {reason or 'it was closed'}; test it with: ssh "
        f"{where.partition(':')[0]}",
        field="endpoint",
    )


def _load_known_hosts(route: Route) -> KnownKeys:
    texts = []
    for path in route.known_hosts:
        try:
            texts.append(path.read_text(errors="replace"))
        except OSError:  # like OpenSSH, treat a missing file as empty
            continue
    return known_keys("\n".join(texts), *route.known_as)


def _verify_host(transport: Transport, route: Route, known: KnownKeys) -> None:
    """Perform the SSH handshake, and verify the host key against known_hosts."""
    options = transport.get_security_options()
    # A server presents only one key, so request a key type that known_hosts has.
    options.key_types = usable_algorithms(options.key_types, known) or options.key_types
    name = format_host(*route.known_as)
    try:
        translated(route, lambda: transport.start_client(timeout=LOGIN_SECONDS))
        key = transport.get_remote_server_key()
    except paramiko.ssh_exception.IncompatiblePeer as error:
        raise _auth_error(
            f"{route} and this client have no SSH algorithms in common: {error}"
        ) from error
    shown = f"{key.get_name()} {fingerprint(key.asbytes())}"
    if key.asbytes() in known.revoked:
        raise _auth_error(f"the host key of {name}, {shown}, is marked as revoked")
    if key.asbytes() in known.accepted.get(key.get_name(), frozenset()):
        return
    if known.accepted:
        raise _auth_error(
            f"the host key of {name} is {shown}, which does not match known_hosts: the connection "
            "may be intercepted, or the host was reinstalled"
        )
    raise _auth_error(
        f"{name} is not in known_hosts, and its host key is {shown}: connect once with ssh "
        f"{route.user}@{route.host}, verify the key, and accept it"
    )


def _authenticate(transport: Transport, route: Route) -> None:
    """Authenticate by trying each key until the server accepts one."""
    tried: list[str] = []
    locked: list[str] = []
    with _Agent() as agent:
        for key in _candidate_keys(route, agent.keys, locked):
            tried.append(f"{key.get_name()} {fingerprint(key.asbytes())}")
            try:
                authenticate = partial(transport.auth_publickey, route.user, key)
                further_methods = translated(route, authenticate)
            except paramiko.BadAuthenticationType:
                break
            except paramiko.AuthenticationException:
                if not transport.is_active():
                    break
                continue
            if not further_methods:
                return
            raise _auth_error(
                f"{route} requires additional authentication besides a key: "
                f"{', '.join(further_methods)}"
            )
    why = f"the server accepted none of {', '.join(tried)}" if tried else "no SSH key is available"
    hint = f"; {', '.join(locked)} needs a passphrase: run ssh-add {locked[0]}" if locked else ""
    raise _auth_error(f"SSH authentication to {route} failed: {why}{hint}")


class _Agent:
    """Provides the keys of the user's SSH agent, if an agent is running."""

    def __enter__(self) -> _Agent:
        self._agent = paramiko.Agent()
        self.keys: tuple[paramiko.PKey, ...] = self._agent.get_keys()
        return self

    def __exit__(self, *_exc: object) -> None:
        self._agent.close()


def _candidate_keys(
    route: Route, agent: tuple[paramiko.PKey, ...], locked: list[str]
) -> Iterator[paramiko.PKey]:
    """Yield the keys to try, in OpenSSH's order.

    First come the SSH agent's keys that match an IdentityFile, then the agent's other keys, and
    then the key files.

    :param locked: receives the paths of the key files that need a passphrase.
    """
    configured_keys = {blob for path in route.identities if (blob := _read_public_key(path))}
    agent_keys = {key.asbytes() for key in agent}
    yield from (key for key in agent if key.asbytes() in configured_keys)
    if not route.identities_only:
        yield from (key for key in agent if key.asbytes() not in configured_keys)
    for path in route.identities:
        if _read_public_key(path) in agent_keys or not path.is_file():
            continue
        try:
            yield paramiko.PKey.from_path(path)
        except (TypeError, paramiko.PasswordRequiredException):
            locked.append(str(path))
        except (OSError, ValueError, paramiko.SSHException):  # unreadable or unsupported
            continue


def _read_public_key(path: Path) -> bytes:
    """Return the public key stored next to a private key, or b'' if there is none."""
    try:
        return base64.b64decode(path.with_name(f"{path.name}.pub").read_text().split()[1])
    except (OSError, ValueError, IndexError, binascii.Error):
        return b""


def _auth_error(message: str) -> BlixardError:
    return BlixardError(Code.UNAUTHENTICATED, message, field="endpoint")
