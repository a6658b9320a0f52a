"""Turns the declared command tree into typer commands, importing each command on first use."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from importlib import import_module
from typing import Any

import typer
import typer.main
from typer.core import TyperGroup

from blixard.cli import tree
from blixard.cli.base import global_options
from blixard.cli.base.help import HelpPage, build_page, parameter_sections, summary, write_page


class _Subcommands(Mapping[str, Any]):
    """Maps the names in a group to its commands and groups, and loads each on first access."""

    def __init__(self, group: tree.Group, prefix: str) -> None:
        self._prefix = prefix
        self._entries = {
            entry.name: entry for entries in group.sections.values() for entry in entries
        }
        self._loaded: dict[str, Any] = {}

    def __getitem__(self, name: str) -> Any:
        if name not in self._loaded:
            self._loaded[name] = _load(self._entries[name], f"{self._prefix}{name}")
        return self._loaded[name]

    def __iter__(self) -> Iterator[str]:
        return iter(self._entries)

    def __len__(self) -> int:
        return len(self._entries)


class LazyGroup(TyperGroup):
    """A group that loads its commands on demand, resolves aliases, and has sections in its help."""

    def declare(self, group: tree.Group, prefix: str) -> None:
        """Set the group's contents. `prefix` is the start of its commands' paths, as in ``vm ``."""
        self._group, self._prefix = group, prefix
        self.help, self.short_help = group.help, summary(group.help)
        self.commands = _Subcommands(group, prefix)  # type: ignore[assignment] # never modified
        self._names = {
            spelling: name
            for name in self.commands
            for spelling in (name, *tree.aliases(f"{prefix}{name}"))
        }

    def list_commands(self, ctx: Any) -> list[str]:
        """Return the commands' names without their aliases."""
        return list(self.commands)

    def get_command(self, ctx: Any, cmd_name: str) -> Any:
        """Return the command with this name or alias, or None."""
        return self.commands[self._names[cmd_name]] if cmd_name in self._names else None

    def resolve_command(self, ctx: Any, args: list[str]) -> Any:
        """Find the command. If another group has what the user means, name that command."""
        name = args[0]
        is_unknown = name not in self._names and not ctx.resilient_parsing
        if is_unknown and (paths := tree.suggestions(self._group, self._prefix, name)):
            commands = " or ".join(f"'{tree.ROOT.name} {path}'" for path in paths)
            ctx.fail(f"No such command {name!r}. Did you mean {commands}?")
        return super().resolve_command(ctx, args)

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        """Insert the default command if the first argument is not a command."""
        if self._group.default and args and args[0] not in {*self._names, *ctx.help_option_names}:
            args = [self._group.default, *args]
        return super().parse_args(ctx, args)

    def help_page(self, ctx: Any) -> HelpPage:
        """Return the group's help."""
        sections = {
            title: [self._row(entry) for entry in entries]
            for title, entries in self._group.sections.items()
        }
        return build_page(self, ctx, (), sections | parameter_sections(self, ctx, {}))

    def format_help(self, ctx: Any, formatter: Any) -> None:
        """Write the help for the terminal."""
        write_page(self.help_page(ctx), formatter)

    def _row(self, entry: tree.Command | tree.Group) -> tuple[str, str]:
        names = ", ".join((entry.name, *tree.aliases(f"{self._prefix}{entry.name}")))
        declared = entry.summary if isinstance(entry, tree.Command) else ""
        return names, declared or summary(self.commands[entry.name].help)


def load_root() -> LazyGroup:
    """Return the top-level group."""
    app = typer.Typer(
        name=tree.ROOT.name,
        cls=LazyGroup,
        rich_markup_mode=None,
        callback=global_options.root,
        context_settings={"help_option_names": ["-h", "--help"]},
    )
    root = typer.main.get_command(app)
    assert isinstance(root, LazyGroup)
    root.declare(tree.ROOT, "")
    return root


def _load(entry: tree.Command | tree.Group, path: str) -> Any:
    if isinstance(entry, tree.Group):
        group = LazyGroup(name=entry.name, rich_markup_mode=None)
        group.declare(entry, f"{path} ")
        return group
    from blixard.cli.base.options import build_command  # noqa: PLC0415 - not needed for --help

    import_module(f"blixard.cli.{entry.module}")
    command = build_command(path)
    command.aliases = tree.aliases(path)
    return command
