"""Registers commands, and adds the options that they share."""

from __future__ import annotations

import inspect
import sys
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import fields
from functools import partial
from typing import Annotated, Any, Concatenate, NamedTuple, ParamSpec

import typer
import typer.main

from blixard.cli.base import pairs, watch
from blixard.cli.base.confirm import confirm
from blixard.cli.base.global_options import OUTPUT_HELP, QUIET_HELP
from blixard.cli.base.help import HelpCommand, OptionGroups, summary
from blixard.cli.base.runner import run_command
from blixard.cli.base.session import Session
from blixard.cli.base.settings import Output, Settings
from blixard.cli.base.trimming import trim_arguments

P = ParamSpec("P")

Tenant = Annotated[
    str,
    typer.Option(
        metavar="TENANT",
        help="Owning tenant. Default: your token's tenant, or 'default'.",
    ),
]
TenantFilter = Annotated[str, typer.Option("--tenant", metavar="TENANT", help="Filter by tenant.")]


class _Definition(NamedTuple):
    """A command's coroutine, and the arguments of its `command` decorator."""

    body: Callable[..., Awaitable[None]]
    prompt: str
    prompt_if: str
    validate: Callable[[Mapping[str, Any]], object] | None
    resolve_arguments: Callable[[Session, dict[str, Any]], Awaitable[None]] | None
    watchable: bool
    polled: bool
    option_groups: OptionGroups
    extra_options: Mapping[str, object]


_definitions: dict[str, _Definition] = {}


def command(
    path: str,
    *,
    prompt: str = "",
    prompt_if: str = "",
    validate: Callable[[Mapping[str, Any]], object] | None = None,
    resolve_arguments: Callable[[Session, dict[str, Any]], Awaitable[None]] | None = None,
    watchable: bool = False,
    polled: bool = False,
    option_groups: OptionGroups | None = None,
    extra_options: Mapping[str, object] | None = None,
) -> Callable[
    [Callable[Concatenate[Session, P], Awaitable[None]]],
    Callable[Concatenate[Session, P], Awaitable[None]],
]:
    """Return a decorator that registers a coroutine as a command.

    The coroutine's first parameter is a Session.

    :param path: the command's words, such as ``vm list``. `blixard.cli.tree` must list it too.
    :param prompt: a confirmation question, in which ``{name}`` stands for the argument `name`. The
        command then accepts --yes. A dry run skips the question.
    :param prompt_if: the name of an argument, or of a key that `resolve_arguments` adds. The
        question is skipped if its value is false.
    :param validate: checks the arguments before the question.
    :param resolve_arguments: queries the cluster for omitted arguments that the question must show,
        such as the ID of the newest backup. A key that it adds is available only to the question.
    :param watchable: whether the command accepts --watch. The command must only read.
    :param polled: whether --watch polls instead of waiting for the replicated state to change. Set
        it if the output comes from outside that state.
    :param option_groups: the headings under which the help lists the command's options.
    :param extra_options: the names and annotations of the options that the coroutine receives in
        its ``**`` parameter, unless it declares them itself. Their default is None.
    """

    def register(
        body: Callable[Concatenate[Session, P], Awaitable[None]],
    ) -> Callable[Concatenate[Session, P], Awaitable[None]]:
        _definitions[path] = _Definition(
            body,
            prompt,
            prompt_if,
            validate,
            resolve_arguments,
            watchable,
            polled,
            option_groups or {},
            extra_options or {},
        )
        return body

    return register


def build_command(path: str) -> HelpCommand:
    """Build the typer command for a registered path."""
    definition = _definitions[path]

    def run(ctx: typer.Context, **given: Any) -> None:
        shared = {field.name: given.pop(field.name) for field in fields(Settings)}
        _run(definition, Settings(**shared).with_defaults(ctx.find_root().obj), given)

    run.__signature__ = _signature(definition)  # type: ignore[attr-defined]
    run.__annotations__ = {}  # cleared, because typer would prefer them to __signature__
    help_text = inspect.getdoc(definition.body)
    app = typer.Typer(add_completion=False, rich_markup_mode=None)
    app.command(
        path.rpartition(" ")[2], cls=HelpCommand, help=help_text, short_help=summary(help_text)
    )(run)
    built = typer.main.get_command(app)
    assert isinstance(built, HelpCommand)
    built.option_groups = definition.option_groups
    return built


def _run(definition: _Definition, settings: Settings, given: Mapping[str, Any]) -> None:
    arguments, body = trim_arguments(pairs.merge_labels(given)), definition.body
    if definition.validate is not None:
        definition.validate(arguments)
    if definition.watchable and (interval := watch.take_interval(arguments)):
        body = partial(watch.poll if definition.polled else watch.follow, body, interval)
    if definition.prompt:
        yes = arguments.pop("yes") or given.get("dry_run")
        yes = yes or not given.get(definition.prompt_if, True)
        if not yes:
            resolved = dict(arguments)
            if definition.resolve_arguments is not None:
                run_command(settings, definition.resolve_arguments, {"arguments": resolved})
            if resolved.get(definition.prompt_if, True):
                confirm(_format_prompt(definition.prompt, resolved), yes=False)
            arguments = {name: resolved[name] for name in arguments}
    for warning in pairs.warnings(given):
        sys.stderr.write(f"blixard: warning: {warning}\n")
    run_command(settings, body, arguments)


def _format_prompt(prompt: str, arguments: Mapping[str, Any]) -> str:
    texts = {
        name: ", ".join(map(str, value)) if isinstance(value, list) else value
        for name, value in arguments.items()
    }
    tenant = arguments.get("if_tenant")
    return prompt.format_map(texts) + (f" (tenant {tenant})" if tenant else "")


def _signature(definition: _Definition) -> inspect.Signature:
    """Return the signature from which typer builds a command.

    The result is the coroutine's signature plus the shared options. A typer Context replaces the
    Session parameter.
    """
    signature = _with_extra_options(
        inspect.signature(definition.body, eval_str=True), definition.extra_options
    )
    parameters = list(signature.parameters.values())[1:]
    if pairs.LABEL in signature.parameters:
        label_index = list(signature.parameters).index(pairs.LABEL)
        parameters.insert(
            label_index,
            parameters[label_index - 1].replace(name=pairs.LABELS, annotation=pairs.Labels),
        )
    extra = [
        *([_YES_OPTION] if definition.prompt else []),
        *(_WATCH if definition.watchable else ()),
    ]
    context = inspect.Parameter("ctx", _POSITIONAL, annotation=typer.Context)
    return signature.replace(
        parameters=[context, *parameters, *extra, *_SHARED_OPTIONS], return_annotation=None
    )


def _with_extra_options(
    signature: inspect.Signature, options: Mapping[str, object]
) -> inspect.Signature:
    """Replace the ``**`` parameter with `options`, which follow the required parameters."""
    named = [item for item in signature.parameters.values() if item.kind is not item.VAR_KEYWORD]
    required = sum(item.default is item.empty for item in named)
    added = [
        inspect.Parameter(name, _POSITIONAL, annotation=annotation, default=None)
        for name, annotation in options.items()
        if name not in signature.parameters
    ]
    return signature.replace(parameters=[*named[:required], *added, *named[required:]])


def _shared_option(name: str, annotation: object, default: object) -> inspect.Parameter:
    return inspect.Parameter(name, _KEYWORD, annotation=annotation, default=default)


_POSITIONAL = inspect.Parameter.POSITIONAL_OR_KEYWORD
_KEYWORD = inspect.Parameter.KEYWORD_ONLY
_OPTIONAL_TEXT = str | None
_YES_OPTION = _shared_option(
    "yes", Annotated[bool, typer.Option("--yes", "-y", help="Do not ask for confirmation.")], False
)
_WATCH = (
    _shared_option("watch", watch.WatchFlag, False),
    _shared_option("interval", watch.Interval, None),
)
_SHARED_OPTIONS = (
    _shared_option("endpoint", Annotated[_OPTIONAL_TEXT, typer.Option(hidden=True)], None),
    _shared_option("token", Annotated[_OPTIONAL_TEXT, typer.Option(hidden=True)], None),
    _shared_option("ca_file", Annotated[_OPTIONAL_TEXT, typer.Option(hidden=True)], None),
    _shared_option(
        "output", Annotated[Output | None, typer.Option("--output", "-o", help=OUTPUT_HELP)], None
    ),
    _shared_option("quiet", Annotated[bool, typer.Option("--quiet", "-q", help=QUIET_HELP)], False),
)
