"""Lays out a command's help. The terminal, the man page and the CLI reference share this layout."""

from __future__ import annotations

import inspect
import re
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from typer.core import TyperCommand

Rows = list[tuple[str, str]]
"""The rows of one help section: each is an option, argument or command, and its description."""
OptionGroups = Mapping[str, str]
"""Maps a heading to its options, which are separated by spaces."""

GENERAL = "General options"
_EXAMPLES = "\nExamples:\n"
_EXAMPLE = re.compile(r"\S(?:.*\\\n)*.*")
"""One command line. As in a shell, a final backslash continues the command on the next line."""
_OTHER = "Options"
_COMMON_GROUPS: OptionGroups = {
    "Connection options": "--endpoint --token --ca-file",
    "Waiting options": "--wait --timeout --detach",
    "Watch options": "--watch --interval",
    GENERAL: "--output --quiet --version --install-completion --show-completion --help",
}
_FULL_ROWS_MAX = 40
_WANTS_SUMMARY = "blixard.help.summary"
_FLAG = re.compile(r"--[\w-]+")
_CHOICES = re.compile(r"<(?:list\[)?([^<>\]]*\|[^<>\]]*)\]?>")
"""Matches how typer shows an option's choices, as in ``<list[a|b]>``."""


class HelpPage(NamedTuple):
    """The help of a command or a group. The first paragraph is the summary."""

    usage: str
    paragraphs: list[str]
    aliases: Sequence[str]
    sections: dict[str, Rows]
    examples: list[str]


class HelpCommand(TyperCommand):
    """A command whose help has titled groups of options, aliases and examples."""

    aliases: Sequence[str] = ()
    option_groups: OptionGroups = {}

    def help_page(self, ctx: Any) -> HelpPage:
        """Return the command's help."""
        return build_page(
            self, ctx, self.aliases, parameter_sections(self, ctx, self.option_groups)
        )

    def format_help(self, ctx: Any, formatter: Any) -> None:
        """Write the help for the terminal."""
        page = self.help_page(ctx)
        write_page(_abridged(page) if ctx.meta.get(_WANTS_SUMMARY) else page, formatter)

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        """Note whether the user has asked for help with ``-h``."""
        ctx.meta[_WANTS_SUMMARY] = "--help" not in args
        return super().parse_args(ctx, args)


def _abridged(page: HelpPage) -> HelpPage:
    """Shorten a long page to its first options, and the names of the others."""
    if sum(map(len, page.sections.values())) <= _FULL_ROWS_MAX:
        return page
    titles = list(page.sections)
    sections = {title: page.sections[title] for title in titles[:2]}
    sections["More options (--help describes them)"] = [
        (
            title.removesuffix(" options"),
            " ".join(_FLAG.findall(" ".join(term for term, _ in page.sections[title]))),
        )
        for title in titles[2:]
    ]
    return page._replace(sections=sections)


def summary(help_text: str | None) -> str:
    """Return the first line of a help text."""
    return (help_text or "").partition("\n")[0]


def build_page(
    command: Any, ctx: Any, aliases: Sequence[str], sections: dict[str, Rows]
) -> HelpPage:
    """Build a page from a command's help text, which may end with an ``Examples:`` block."""
    text, _, examples = inspect.cleandoc(command.help or "").partition(_EXAMPLES)
    pieces = [_usage(parameter) for parameter in command.params if _is_argument(parameter)]
    if hasattr(command, "commands"):
        pieces.append("COMMAND [ARGS]...")
    return HelpPage(
        usage=" ".join((ctx.command_path, "[OPTIONS]", *pieces)),
        paragraphs=[" ".join(part.split()) for part in text.split("\n\n") if part.strip()],
        aliases=aliases,
        sections=sections,
        examples=_EXAMPLE.findall(examples),
    )


def parameter_sections(command: Any, ctx: Any, groups: OptionGroups) -> dict[str, Rows]:
    """Sort a command's visible parameters into sections.

    The sections for `groups` come before the sections that all commands share.
    """
    sections: dict[str, Rows] = {
        title: [] for title in ("Arguments", *groups, _OTHER, *_COMMON_GROUPS)
    }
    titles = {
        flag: title
        for title, flags in (*_COMMON_GROUPS.items(), *groups.items())
        for flag in flags.split()
    }
    for parameter in command.get_params(ctx):
        if (record := parameter.get_help_record(ctx)) is None:
            continue
        term, description = record
        if _is_argument(parameter):
            sections["Arguments"].append((_usage(parameter), parameter.help))
        else:
            title = next((titles[flag] for flag in parameter.opts if flag in titles), _OTHER)
            sections[title].append((_CHOICES.sub(r"\1", term), description))
    return {title: rows for title, rows in sections.items() if rows}


def write_page(page: HelpPage, formatter: Any) -> None:
    """Write a page to typer's help formatter."""
    formatter.write(f"Usage: {page.usage}\n")
    for paragraph in page.paragraphs:
        formatter.write_paragraph()
        with formatter.indentation():
            formatter.write_text(paragraph)
    if page.aliases:
        formatter.write(f"\nAliases: {', '.join(page.aliases)}\n")
    if page.examples:
        # Examples are not wrapped, so that they can be copied.
        formatter.write(_EXAMPLES + "".join(f"  {line}\n" for line in page.examples))
    for title, rows in page.sections.items():
        with formatter.section(title):
            formatter.write_dl(rows, col_max=24)


def _is_argument(parameter: Any) -> bool:
    return bool(parameter.param_type_name == "argument")


def _usage(argument: Any) -> str:
    """Mark an argument as optional or repeatable, unless its metavar already does."""
    name: str = argument.metavar
    if not argument.required and not name.startswith("["):
        name = f"[{name}]"
    return f"{name}..." if argument.nargs == -1 and not name.endswith("...") else name
