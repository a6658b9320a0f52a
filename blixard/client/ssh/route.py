"""Determines how to reach an SSH host, by having OpenSSH evaluate its own configuration."""

from __future__ import annotations

import getpass
import re
import subprocess
from dataclasses import dataclass
from pathlib import Path

from blixard.client.grammar import Address, AddressError, read
from blixard.images.remote.known_hosts import SSH_PORT
from blixard.model.errors import BlixardError, invalid

CONFIG_SECONDS = 20.0
_IDENTITIES = ("~/.ssh/id_ed25519", "~/.ssh/id_ecdsa", "~/.ssh/id_rsa")
_KNOWN_HOSTS = ("~/.ssh/known_hosts", "/etc/ssh/ssh_known_hosts")


@dataclass(frozen=True, kw_only=True)
class Route:
    """The settings for logging in to a host.

    :param known_as: the host's name and port in known_hosts. With a HostKeyAlias, the name is that
        alias and the port is 22.
    :param identities: paths of private keys, some of which may not exist.
    :param jumps: the jump hosts, in order.
    :param command: a ProxyCommand; not used with `jumps`.
    """

    host: str
    port: int
    user: str
    known_as: tuple[str, int]
    known_hosts: tuple[Path, ...]
    identities: tuple[Path, ...]
    identities_only: bool = False
    jumps: tuple[Address, ...] = ()
    command: str = ""

    def __str__(self) -> str:
        return f"{self.user}@{self.host}" + (f":{self.port}" if self.port != SSH_PORT else "")


def route_to(address: Address) -> Route:
    """Return the route that ``ssh HOST`` would take. Blocking.

    :raises BlixardError: INVALID_ARGUMENT for field ``endpoint`` if the SSH configuration is
        invalid.
    """
    options = ["-l", address.user] if address.user else []
    options += ["-p", str(address.port)] if address.port else []
    try:
        result = subprocess.run(
            ["ssh", "-G", *options, "--", address.host],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=CONFIG_SECONDS,
            check=False,
        )
    except FileNotFoundError:  # OpenSSH is not installed, so use the defaults
        return parse_route("", address)
    except subprocess.TimeoutExpired as error:
        raise _config_error(address, "timed out reading the configuration") from error
    if result.returncode:
        raise _config_error(address, result.stderr.strip().partition("\n")[0])
    return parse_route(result.stdout, address)


def parse_route(text: str, address: Address) -> Route:
    """Parse the output of ``ssh -G``, with OpenSSH's defaults for missing options. Expands ~."""
    options: dict[str, list[str]] = {}
    for line in text.splitlines():
        name, _, value = line.partition(" ")
        if value and value != "none":
            options.setdefault(name, []).append(value)

    def option(name: str, default: str) -> str:
        return options.get(name, [default])[0]

    host = option("hostname", address.host)
    port = int(option("port", str(address.port or SSH_PORT)))
    alias = option("hostkeyalias", "")
    files = " ".join(
        options.get("userknownhostsfile", []) + options.get("globalknownhostsfile", [])
    )
    command = option("proxycommand", "")
    user = option("user", address.user) or getpass.getuser()
    tokens = {"%h": host, "%p": str(port), "%r": user, "%%": "%"}
    # A single pass, so that "%%h" gives "%h" and inserted values are not expanded again.
    command = re.sub("%.", lambda match: tokens.get(match[0], match[0]), command)
    return Route(
        host=host,
        port=port,
        user=user,
        known_as=(alias, SSH_PORT) if alias else (host, port),
        known_hosts=tuple(Path(name).expanduser() for name in files.split() or _KNOWN_HOSTS),
        identities=tuple(
            Path(name).expanduser() for name in options.get("identityfile", _IDENTITIES)
        ),
        identities_only=option("identitiesonly", "no") == "yes",
        jumps=_parse_jump_hosts(option("proxyjump", ""), address),
        command=command,
    )


def _parse_jump_hosts(text: str, address: Address) -> tuple[Address, ...]:
    hops = [hop.removeprefix("ssh://") for hop in text.split(",") if hop]
    try:
        return tuple(read(f"ssh://{hop}") for hop in hops)
    except AddressError as error:
        raise _config_error(address, f"ProxyJump: {error}") from None


def _config_error(address: Address, problem: str) -> BlixardError:
    return invalid("endpoint", f"the SSH configuration for {address.host} is invalid: {problem}")
