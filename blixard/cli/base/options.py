"""Registers commands, and defines the shared options, accepted before or after a command's name."""

from __future__ import annotations

import inspect
import sys
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import fields
from functools import wraps
from typing import Annotated, Any, Concatenate, ParamSpec

import typer

import blixard
from blixard.cli.base import pairs
from blixard.cli.base.confirm import confirm
from blixard.cli.base.runner import perform
from blixard.cli.base.session import Session
from blixard.cli.base.settings import Output, Settings

P = ParamSpec("P")

WHERE_HELP = (
    "unix:///PATH, https://HOST:PORT, grpc://HOST:PORT, grpc+unix:///PATH, quic://HOST:PORT, "
    "ssh://USER@HOST, dns:NAME or mdns:; several, with commas between them, are asked in turn."
)
CREDENTIAL_HELP = (
    "API token for https and grpc; better in the environment, where ps does not show it."
)
CA_FILE_HELP = "CA certificate of the cluster (PEM)."
OUTPUT_HELP = "How to write results."
Tenant = Annotated[
    str,
    typer.Option(
        metavar="TENANT", help="Whose it is to be. Default: your token's tenant, or 'default'."
    ),
]
OfTenant = Annotated[str, typer.Option("--tenant", metavar="TENANT", help="Only this tenant's.")]
QUIET_HELP = "Write no messages; lists show names alone."


def command(
    app: typer.Typer,
    name: str,
    *,
    asks: str = "",
    asks_with: str = "",
    resolves: Callable[[Session, dict[str, Any]], Awaitable[None]] | None = None,
) -> Callable[
    [Callable[Concatenate[Session, P], Awaitable[None]]],
    Callable[Concatenate[Session, P], Awaitable[None]],
]:
    """Return a decorator that registers a coroutine as a command. Its first parameter is a Session.

    :param asks: a confirmation question, with the command's arguments in braces. The command then
        accepts --yes. A dry run skips the question.
    :param asks_with: if given, the question is asked only when this flag is set.
    :param resolves: fills in the arguments that only the cluster knows, before the question.
    """

    def register(
        body: Callable[Concatenate[Session, P], Awaitable[None]],
    ) -> Callable[Concatenate[Session, P], Awaitable[None]]:
        @wraps(body)
        def run(ctx: typer.Context, **given: Any) -> None:
            shared = {field.name: given.pop(field.name) for field in fields(Settings)}
            general = ctx.find_root().obj
            settings = Settings(**shared).over(general)
            arguments = pairs.with_labels(given)
            if asks:
                yes = arguments.pop("yes") or not given.get(asks_with, True) or given.get("dry_run")
                if resolves is not None and not yes:
                    perform(settings, resolves, {"arguments": arguments})
                confirm(_question(asks, arguments), yes=bool(yes))
            for warning in () if settings.quiet else pairs.warnings(given):
                sys.stderr.write(f"blixard: warning: {warning}\n")
            perform(settings, body, arguments)

        run.__signature__ = _signature(body, asks=bool(asks))  # type: ignore[attr-defined]
        app.command(name)(run)
        return body

    return register


def _question(asks: str, given: Mapping[str, Any]) -> str:
    texts = {
        name: ", ".join(value) if isinstance(value, list) else value
        for name, value in given.items()
    }
    return asks.format_map(texts)


def _show_version(asked: bool) -> None:
    if asked:
        typer.echo(f"blixard {blixard.__version__}")
        raise typer.Exit


def root(
    ctx: typer.Context,
    endpoint: Annotated[
        str | None,
        typer.Option(envvar="BLIXARD_ENDPOINT", show_envvar=True, metavar="URL", help=WHERE_HELP),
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
    """Work with a Blixard cluster: VMs, images, tokens."""
    ctx.obj = Settings(endpoint=endpoint, token=token, ca_file=ca_file, output=output, quiet=quiet)


def _signature(body: Callable[..., object], *, asks: bool) -> inspect.Signature:
    """Return the signature of `body`, with a Context for its Session, plus the shared options."""
    signature = inspect.signature(body, eval_str=True)
    own = list(signature.parameters.values())[1:]
    if pairs.LABEL in signature.parameters:
        at = list(signature.parameters).index(pairs.LABEL)
        own.insert(at, own[at - 1].replace(name=pairs.LABELS, annotation=pairs.Labels))
    extra = [_YES] if asks else []
    context = inspect.Parameter("ctx", _POSITIONAL, annotation=typer.Context)
    return signature.replace(parameters=[context, *own, *extra, *_SHARED], return_annotation=None)


def _shared(name: str, annotation: object, default: object) -> inspect.Parameter:
    return inspect.Parameter(name, _KEYWORD, annotation=annotation, default=default)


_POSITIONAL = inspect.Parameter.POSITIONAL_OR_KEYWORD
_KEYWORD = inspect.Parameter.KEYWORD_ONLY
_TEXT = str | None
_YES = _shared("yes", Annotated[bool, typer.Option("--yes", "-y", help="Do not ask.")], False)
_SHARED = (
    _shared("endpoint", Annotated[_TEXT, typer.Option(hidden=True, help=WHERE_HELP)], None),
    _shared("token", Annotated[_TEXT, typer.Option(hidden=True, help=CREDENTIAL_HELP)], None),
    _shared("ca_file", Annotated[_TEXT, typer.Option(hidden=True, help=CA_FILE_HELP)], None),
    _shared(
        "output", Annotated[Output | None, typer.Option("--output", "-o", help=OUTPUT_HELP)], None
    ),
    _shared("quiet", Annotated[bool, typer.Option("--quiet", "-q", help=QUIET_HELP)], False),
)
