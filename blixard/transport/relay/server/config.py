"""Reads the relay's configuration file. See docs/guides/nat.md for the settings."""

from __future__ import annotations

import ipaddress
import tomllib
from pathlib import Path
from typing import Annotated, Literal

import msgspec

from blixard.model.errors import BlixardError, Code, Reason
from blixard.transport.relay.discovery import DEFAULT_PORT
from blixard.transport.relay.server.limits import RelayLimits

_PATH_SETTINGS = ("cert_file", "key_file", "tokens_file", "peers_file", "metrics_tokens_file")


class RelayConfig(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The content of ``relay.toml``. An empty path means that there is no such file."""

    address: str = "0.0.0.0"  # noqa: S104 - a relay serves other hosts
    port: Annotated[int, msgspec.Meta(ge=1, le=65535)] = 443
    discovery_port: Annotated[int, msgspec.Meta(ge=0, le=65535)] = DEFAULT_PORT
    cert_file: Annotated[str, msgspec.Meta(min_length=1)] = "cert.pem"
    key_file: Annotated[str, msgspec.Meta(min_length=1)] = "key.pem"
    tokens_file: str = ""
    peers_file: str = ""
    metrics_tokens_file: str = ""
    log_level: Literal["debug", "info", "warning", "error"] = "info"
    log_format: Literal["text", "json"] = "text"
    limits: RelayLimits = RelayLimits()


def config_error(path: object, problem: object) -> BlixardError:
    """Return the error for a file that the operator must correct."""
    return BlixardError(Code.FAILED_PRECONDITION, f"{path}: {problem}", reason=Reason.RELAY_CONFIG)


def load_config(path: Path) -> RelayConfig:
    """Read the configuration. Relative paths start at the file's directory. Blocking.

    :raises BlixardError: FAILED_PRECONDITION if the file is missing or invalid.
    """
    try:
        config = msgspec.convert(tomllib.loads(path.read_text(encoding="utf-8")), RelayConfig)
    except FileNotFoundError as error:
        raise config_error(path, "no such file. Create it with 'blixard relay init'") from error
    except OSError as error:
        raise config_error(path, error.strerror) from error
    except (ValueError, msgspec.ValidationError) as error:
        raise config_error(path, error) from error
    try:
        ipaddress.ip_address(config.address)
    except ValueError as error:
        raise config_error(path, f"address: {config.address!r} is not an IP address") from error
    paths = {
        name: str(path.parent / value)
        for name in _PATH_SETTINGS
        if (value := getattr(config, name))
    }
    return msgspec.structs.replace(config, **paths)
