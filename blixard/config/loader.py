"""Loads the settings from file, environment and flags at startup, and validates them together."""

from __future__ import annotations

import socket
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import msgspec

from blixard.config.checks import UNIMPLEMENTED, find_conflicts
from blixard.config.keys import KEYS, format_value
from blixard.config.layers import Layer, Setting, from_environment, from_file, from_flags
from blixard.config.node_name import read_node_name
from blixard.config.settings import Settings, with_derived_defaults
from blixard.model.errors import BlixardError, Code

DEFAULT_PATH = Path("/etc/blixard/blixard.toml")


class ConfigError(BlixardError):
    """All problems found in the configuration, one per line.

    :param problems: each has the form ``SOURCE: KEY: TEXT``, where SOURCE is ``FILE``,
        ``environment VARIABLE`` or ``command line``.
    """

    def __init__(self, problems: tuple[str, ...]) -> None:
        super().__init__(Code.INVALID_ARGUMENT, "\n".join(problems))
        self.problems = problems


@dataclass(frozen=True)
class LoadedSettings:
    """The result of loading the settings.

    ``settings`` has every derived default filled in (node.name, sockets, image store). ``warnings``
    are messages for the log. ``sources`` maps each explicitly set key to the source of its value. A
    key that is not in ``sources`` has its default value.
    """

    settings: Settings
    warnings: tuple[str, ...]
    sources: Mapping[str, str]


def load(
    path: Path | None,
    env: Mapping[str, str],
    flags: Mapping[str, str],
    *,
    host_name: Callable[[], str] = socket.gethostname,
    keep_node_name: bool = True,
) -> LoadedSettings:
    """Load the settings. The precedence is flags, then environment, then file, then defaults.

    :param path: the configuration file, which must exist, or None to read no file.
    :param env: the process environment. Variables that are not daemon settings are ignored.
    :param flags: maps dotted keys to text from the command line.
    :param keep_node_name: whether the name of an existing node in the data directory applies.
    :raises ConfigError: with every problem found in all three sources.
    """
    layers = [
        from_file(path) if path is not None else Layer(),
        from_environment(env),
        from_flags(flags),
    ]
    chosen: dict[str, Setting] = {}
    for layer in layers:
        chosen |= layer.values
    problems = [text for layer in layers for text in layer.problems]
    invalid_keys = {name for layer in layers for name in layer.invalid_keys}
    settings = _build_settings(chosen)
    kept_name = read_node_name(Path(settings.node.data_dir)) if keep_node_name else ""
    if kept_name and settings.node.name not in ("", kept_name):
        problems.append(
            f"{chosen['node.name'].source}: node.name: is {format_value(settings.node.name)}, but "
            f"{settings.node.data_dir} belongs to the node {format_value(kept_name)}: remove the "
            "setting. To rename a node, see docs/operations/nodes.md"
        )
    settings = with_derived_defaults(settings, kept_name or host_name())
    for conflict in find_conflicts(settings):
        # Skip conflicts that involve an invalid value. That value was dropped, so the message would
        # describe the default or a value of lower precedence instead.
        if invalid_keys.isdisjoint(conflict.keys):
            sources = [chosen[key].source for key in conflict.keys if key in chosen]
            problems.append(
                f"{(sources or ['defaults'])[0]}: {conflict.keys[0]}: {conflict.message}"
            )
    if problems:
        raise ConfigError(tuple(problems))
    warnings = [text for layer in layers for text in layer.warnings]
    warnings += [
        f"{setting.source}: {name} = {format_value(setting.value)}: {UNIMPLEMENTED[name].warning}"
        for name, setting in chosen.items()
        if name in UNIMPLEMENTED and UNIMPLEMENTED[name].is_requested(setting.value)
    ]
    return LoadedSettings(
        settings=settings,
        warnings=tuple(warnings),
        sources={name: setting.source for name, setting in chosen.items()},
    )


def _build_settings(values: Mapping[str, Setting]) -> Settings:
    tree: dict[str, Any] = {}
    for name, setting in values.items():
        table = tree
        for part in KEYS[name].path[:-1]:
            table = table.setdefault(part, {})
        table[KEYS[name].path[-1]] = setting.value
    return msgspec.convert(tree, Settings)
