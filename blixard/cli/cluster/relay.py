"""``blixard relay``: sets up and runs a relay for nodes behind NAT."""

from __future__ import annotations

import asyncio
import signal
from datetime import UTC, datetime
from pathlib import Path
from typing import Annotated

import typer

from blixard.cli.base.options import command
from blixard.cli.base.session import Session

_DIRECTORY = Path("/etc/blixard-relay")
_CONFIG_FILE = _DIRECTORY / "relay.toml"


@command("relay init")
async def init(
    session: Session,
    name: Annotated[
        list[str],
        typer.Option(
            metavar="HOST",
            help="DNS name or IP address at which nodes reach the relay. Repeatable.",
        ),
    ],
    directory: Annotated[
        Path, typer.Option(metavar="DIR", help="Directory for the files.")
    ] = _DIRECTORY,
    port: Annotated[
        int, typer.Option(metavar="PORT", min=1, max=65535, help="TCP port for a new relay.toml.")
    ] = 443,
) -> None:
    """Create a relay's certificate, token and configuration.

    The certificate comes from a new private CA, so the relay needs no public DNS name. Nodes need
    two of the created files: 'ca.pem' and 'tokens'. If you run the command again, it keeps the
    existing files, and replaces the certificate only if the names have changed or the certificate
    expires within 30 days.

    Examples:
        blixard relay init --name 203.0.113.7
        blixard relay init --name relay.example.com --port 8443
    """
    from blixard.transport.relay.server import initial_files as files  # noqa: PLC0415 - slow

    written = files.create_missing(directory, name, port, datetime.now(UTC))
    ca_file, tokens_file = directory / files.CA_FILE, directory / files.TOKENS_FILE
    session.show_result(
        {"written": written, "ca_file": str(ca_file), "tokens_file": str(tokens_file)},
        f"wrote {', '.join(written)} in {directory}" if written else f"{directory} is up to date",
        f"nodes need the CA certificate {ca_file} and a token from {tokens_file}",
    )


@command("relay run")
async def run(
    session: Session,
    config: Annotated[
        Path, typer.Option(metavar="FILE", help="Configuration file.")
    ] = _CONFIG_FILE,
    check: Annotated[
        bool, typer.Option("--check", help="Validate the configuration and its files, then exit.")
    ] = False,
) -> None:
    """Run a relay until it receives SIGTERM.

    The relay admits only clients whose peer ID or token is on its allowlists. The relay reloads its
    certificate and the allowlists when their files change. The unit blixard-relay.service runs this
    command.

    Examples:
        blixard relay run
        blixard relay run --config ./relay.toml --check
    """
    from blixard.observability import logging  # noqa: PLC0415 - slow to import
    from blixard.transport.relay.server.program import RelayProgram  # noqa: PLC0415 - the same

    relay = RelayProgram(config)
    if check:
        warnings = [warning] if (warning := relay.check_expiry(datetime.now(UTC))) else []
        if warning:
            session.print_warning(f"blixard: warning: {warning}")
        session.show_result({"valid": True, "warnings": warnings}, "the configuration is valid")
        return
    logging.configure(relay.config.log_level, relay.config.log_format)
    stop = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stop.set)
    await relay.run(stop)
