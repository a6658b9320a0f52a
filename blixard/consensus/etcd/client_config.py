"""Defines the endpoints and credentials for connecting to etcd."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path


@dataclass(frozen=True, slots=True, kw_only=True)
class ClientConfig:
    """The endpoint URLs and credentials of an etcd.

    The certificate files apply to https endpoints. The files are read on demand, so a renewed
    certificate needs no restart. Without `ca_file`, the host's trusted certificates are used.
    """

    endpoints: tuple[str, ...]
    ca_file: Path | None = None
    cert_file: Path | None = None
    key_file: Path | None = None
    user: str = ""
    password_file: Path | None = None
