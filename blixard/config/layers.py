"""Reads each source of settings (file, environment, flags) into a separate `Layer` of values."""

from __future__ import annotations

import re
import tomllib
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from blixard.config.keys import (
    KEYS,
    TABLES,
    Kind,
    dotted_key,
    format_value,
    parse_text,
    suggest,
    unknown_key_message,
    validation_error,
    without_passwords,
)
from blixard.config.normalize import normalize_value
from blixard.config.text_files import TooLarge, read_text
from blixard.model.syntax.parse import SpellingError
from blixard.model.syntax.text_files import NotText, lookalike, with_line_feeds

PREFIX = "BLIXARD_"
# The client, the CLI and Ansible read these variables, which share the daemon's prefix.
CLIENT_VARIABLES = frozenset(
    {"BLIXARD_ENDPOINT", "BLIXARD_TOKEN", "BLIXARD_CA_FILE", "BLIXARD_CONFIG"}
)
SHORT_VARIABLES = {
    "BLIXARD_DATA_DIR": "node.data_dir",
    "BLIXARD_RUN_DIR": "node.run_dir",
    "BLIXARD_BIND_ADDRESS": "transport.grpc.bind_address",
    "BLIXARD_GRPC_BIND": "transport.grpc.bind_address",
    "BLIXARD_HTTP_BIND": "transport.http.bind_address",
}
VARIABLES = {PREFIX + "_".join(key.path).upper(): key.name for key in KEYS.values()}
_SECTIONS = (
    *sorted({f"{PREFIX}{key.path[0].upper()}_" for key in KEYS.values()}),
    "BLIXARD_GRPC_",
    "BLIXARD_HTTP_",
)
_POSITION = re.compile(r" \(at (?:line (\d+), column (\d+)|end of document)\)$")
_UNQUOTED_VALUE = re.compile(r"""[^=#"']+=\s*[\w/.][^"'#]*(#.*)?""")


@dataclass(frozen=True)
class Setting:
    """An explicitly set value and its source: a file, a variable or the command line."""

    value: object
    source: str


@dataclass
class Layer:
    """The content of one source: valid values by dotted key, invalid keys, and messages."""

    values: dict[str, Setting] = field(default_factory=dict)
    invalid_keys: set[str] = field(default_factory=set)
    problems: list[str] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)

    def put(self, name: str, value: object, source: str) -> None:
        """Validate the value of a known key, and record either the value or the problem."""
        key = KEYS[name]
        try:
            value = normalize_value(key, value)
            problem = validation_error(key, value)
        except SpellingError as error:
            # The parser's message quotes the value.
            is_secret = without_passwords(value) != value
            detail = f", got {format_value(value)}" if is_secret else f": {error}"
            problem = f"expected {key.expected}{detail}"
        if problem is None:
            self.values[name] = Setting(value, source)
        else:
            self.invalid_keys.add(name)
            self.problems.append(f"{source}: {name}: {problem}")


def from_file(path: Path) -> Layer:
    """Read a TOML file. If reading or parsing fails, the layer holds only that error."""
    layer = Layer()
    try:
        text = with_line_feeds(read_text(path))
    except OSError as error:
        layer.problems.append(f"{path}: cannot be read: {error.strerror or error}")
        return layer
    except TooLarge as error:
        layer.problems.append(f"{path}: {error}")
        return layer
    except NotText as error:
        layer.problems.append(f"{path}:{error.line}: {error.problem}")
        return layer
    try:
        document = tomllib.loads(text)
    except ValueError as error:  # TOMLDecodeError, and integers too long for int()
        layer.problems.append(_syntax_error_message(path, text, str(error)))
        return layer
    except RecursionError:
        layer.problems.append(f"{path}: nested too deeply")
        return layer
    for key, value in _flatten(document, ()):
        source, name = str(path), ".".join(key)
        # Compare the path as well as the name. The quoted TOML key "node.name" is a single key that
        # contains a dot, and must not be mistaken for the key `name` in the table [node].
        if name in KEYS and KEYS[name].path == key:
            layer.put(name, value, source)
        elif key in TABLES:
            layer.problems.append(f"{source}: {name}: expected a table, written [{name}]")
        else:
            layer.problems.append(f"{source}: {dotted_key(key)}: {unknown_key_message(key)}")
    return layer


def _flatten(
    table: Mapping[str, object], prefix: tuple[str, ...]
) -> Iterator[tuple[tuple[str, ...], object]]:
    """Yield (path, value) pairs. Recurse into known tables; yield an unknown table as one pair."""
    for part, value in table.items():
        path = (*prefix, part)
        if path in TABLES and isinstance(value, dict):
            yield from _flatten(value, path)
        else:
            yield path, value


def _syntax_error_message(path: Path, text: str, message: str) -> str:
    match = _POSITION.search(message)
    if match is None:
        return f"{path}: {message}"
    line, column = match[1], match[2]
    if line is None:
        head, _, last = text.rpartition("\n")
        line, column = str(head.count("\n") + 2 if _ else 1), str(len(last) + 1)
    return f"{path}:{line}:{column}: {message[: match.start()]}{_syntax_hint(text, line, column)}"


def _syntax_hint(text: str, line: str, column: str) -> str:
    """Return a hint to append to a TOML syntax error, or '' if the line shows no known cause."""
    lines = text.split("\n")
    line_text = lines[int(line) - 1] if int(line) <= len(lines) else ""
    if description := lookalike(line_text[int(column) - 1 : int(column)]):
        return f"; this is {description}"
    if _UNQUOTED_VALUE.fullmatch(line_text):
        return (
            "; strings, sizes and durations must be quoted, and true and false must be in lower "
            "case"
        )
    return ""


def from_environment(env: Mapping[str, str]) -> Layer:
    """Read the ``BLIXARD_*`` variables.

    If a variable and its alias in `SHORT_VARIABLES` are both set, they must have the same value.
    """
    layer = Layer()
    for variable in sorted(env):
        if not variable.startswith(PREFIX) or variable in CLIENT_VARIABLES:
            continue
        name = VARIABLES.get(variable) or SHORT_VARIABLES.get(variable)
        source = f"environment {variable}"
        if name is None:
            _warn_unknown(layer, variable)
            continue
        earlier = layer.values.get(name)
        layer.put(name, parse_text(KEYS[name], env[variable]), source)
        if earlier is not None and earlier.value != layer.values[name].value:
            layer.invalid_keys.add(name)
            layer.problems.append(f"{source}: {name}: conflicts with {earlier.source}")
    return layer


def _warn_unknown(layer: Layer, variable: str) -> None:
    # Other programs use the BLIXARD_ prefix too. A variable that does not start with a known
    # section (such as BLIXARD_NODE_) therefore causes a warning only if it closely resembles a
    # setting.
    in_known_section = variable.startswith(_SECTIONS)
    suggestion = suggest(variable, [*VARIABLES, *SHORT_VARIABLES], 0.6 if in_known_section else 0.9)
    if in_known_section or suggestion:
        hint = f"; did you mean {suggestion}?" if suggestion else ""
        layer.warnings.append(f"environment {variable}: not a setting, ignored{hint}")


def from_flags(flags: Mapping[str, str]) -> Layer:
    """Read command-line flags, given as a mapping from a dotted key to text."""
    layer = Layer()
    for name, text in flags.items():
        if name in KEYS:
            layer.put(name, parse_text(KEYS[name], text), "command line")
        else:
            path = tuple(name.split("."))
            table = KEYS.get(".".join(path[:-1]))
            hint = (
                f"set the complete table at once: {table.name}=key=value,key=value"
                if table is not None and table.kind in {Kind.TABLE, Kind.NETWORKS}
                else unknown_key_message(path)
            )
            layer.problems.append(f"command line: {name}: {hint}")
    return layer
