"""Defines the options that precede the command, as in ``blixard -o json vm list``.

Except for --version, they can also follow the command (see `blixard.cli.base.options`).
"""

from __future__ import annotations

from typing import Annotated

import typer

import blixard
from blixard.cli.base.settings import Output, Settings

ENDPOINT_HELP = (
    "Address of the daemon: unix:///PATH, https://HOST:PORT, grpc://HOST:PORT, grpc+unix:///PATH, "
    "quic://HOST:PORT, ssh://USER@HOST, dns:NAME or mdns:. Several addresses, separated by commas, "
    "are tried in order. Default: unix:///run/blixard/api.sock."
)
CREDENTIAL_HELP = (
    "API token. https and grpc need it, and quic needs a client certificate. On a Unix socket and "
    "over SSH, a token replaces the admin's rights with its own. Prefer the environment "
    "variable, because other users can see arguments with ps."
)
CA_FILE_HELP = "CA certificate of the cluster (PEM)."
OUTPUT_HELP = "Output format. Default: table."
QUIET_HELP = "Hide status messages, but not warnings. In lists, print only the names."


def _show_version(requested: bool) -> None:
    if requested:
        typer.echo(f"blixard {blixard.__version__}")
        raise typer.Exit


def root(
    ctx: typer.Context,
    endpoint: Annotated[
        str | None,
        typer.Option(
            envvar="BLIXARD_ENDPOINT", show_envvar=True, metavar="URL", help=ENDPOINT_HELP
        ),
    ] = None,
    token: Annotated[
        str | None,
        typer.Option(
            envvar="BLIXARD_TOKEN", show_envvar=True, metavar="TOKEN", help=CREDENTIAL_HELP
        ),
    ] = None,
    ca_file: Annotated[
        str | None,
        typer.Option(envvar="BLIXARD_CA_FILE", show_envvar=True, metavar="FILE", help=CA_FILE_HELP),
    ] = None,
    output: Annotated[Output | None, typer.Option("--output", "-o", help=OUTPUT_HELP)] = None,
    quiet: Annotated[bool, typer.Option("--quiet", "-q", help=QUIET_HELP)] = False,
    version: Annotated[
        bool,
        typer.Option(
            "--version", callback=_show_version, is_eager=True, help="Show the version and exit."
        ),
    ] = False,
) -> None:
    """Store the options that precede the command's name."""
    ctx.obj = Settings(endpoint=endpoint, token=token, ca_file=ca_file, output=output, quiet=quiet)
