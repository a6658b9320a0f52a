"""Builds the table of setting keys from the settings classes, and validates values against it."""

from __future__ import annotations

import difflib
import json
import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from datetime import date, time
from enum import StrEnum

import msgspec
from msgspec import inspect

from blixard.config import networks
from blixard.config.formats import FORMATS, StringFormat, is_label_key
from blixard.config.settings import Settings
from blixard.model.syntax import parse

_SHOWN_CHARACTERS = 80
# A rejected URL may lack its scheme, and its password may contain any character.
_URL_PASSWORD = re.compile(r"(://[^:/]*:|\A(?!.*://)[^:/]*:).*(?=@)", re.DOTALL)


class Kind(StrEnum):
    """The type of a setting, in TOML terms."""

    STRING = "string"
    INTEGER = "integer"
    BOOLEAN = "boolean"
    LIST = "list of strings"
    TABLE = "table of strings"
    NETWORKS = "table of networks"


@dataclass(frozen=True)
class Key:
    """The definition of one setting. ``default`` is a plain str, int, bool, list or dict."""

    path: tuple[str, ...]
    kind: Kind
    default: object
    description: str
    unit: str
    form: StringFormat
    choices: tuple[str, ...]
    minimum: int | None
    maximum: int | None

    @property
    def name(self) -> str:
        """Dotted name, for instance ``transport.grpc.bind_address``."""
        return ".".join(self.path)

    @property
    def expected(self) -> str:
        """A description of the valid values, for error messages and the reference page."""
        if self.kind is Kind.INTEGER:
            limits = f"an integer from {self.minimum} to {self.maximum}"
            return f"{limits} ({self.unit})" if self.unit else limits
        if self.kind is Kind.BOOLEAN:
            return "true or false"
        accepted = (
            "one of " + ", ".join(map(format_value, self.choices))
            if self.choices
            else self.form.expected
        )
        if self.kind is Kind.LIST:
            return "a list of strings" + ("" if accepted == "a string" else f", each {accepted}")
        if self.kind is Kind.TABLE:
            return f"a table of strings, each {accepted}"
        if self.kind is Kind.NETWORKS:
            return networks.EXPECTED
        return accepted


def _collect_keys(struct: type[msgspec.Struct], prefix: tuple[str, ...]) -> Iterator[Key]:
    info = inspect.type_info(struct)
    if not isinstance(info, inspect.StructType):
        raise TypeError(f"{struct} is not a settings group")
    for field in info.fields:
        path = (*prefix, field.name)
        if isinstance(field.type, inspect.StructType):
            yield from _collect_keys(field.type.cls, path)
        elif isinstance(field.type, inspect.Metadata):
            yield _build_key(path, field, field.type)
        else:
            raise TypeError(f"{path} has no description")


def _build_key(path: tuple[str, ...], field: inspect.Field, meta: inspect.Metadata) -> Key:
    value = meta.type
    kinds = {
        inspect.IntType: Kind.INTEGER,
        inspect.BoolType: Kind.BOOLEAN,
        inspect.VarTupleType: Kind.LIST,
        inspect.DictType: Kind.TABLE,
    }
    item = value.item_type if isinstance(value, inspect.VarTupleType) else value
    extra = meta.extra or {}
    is_networks = isinstance(value, inspect.DictType) and isinstance(
        value.value_type, inspect.StructType
    )
    default = field.default if field.default is not msgspec.NODEFAULT else field.default_factory()
    return Key(
        path=path,
        kind=Kind.NETWORKS if is_networks else kinds.get(type(value), Kind.STRING),
        default=list(default) if isinstance(default, tuple) else default,
        description=(meta.extra_json_schema or {})["description"],
        unit=extra["unit"],
        form=FORMATS[extra["form"]],
        choices=tuple(map(str, item.values)) if isinstance(item, inspect.LiteralType) else (),
        minimum=value.ge if isinstance(value, inspect.IntType) else None,
        maximum=value.le if isinstance(value, inspect.IntType) else None,
    )


KEYS: dict[str, Key] = {key.name: key for key in _collect_keys(Settings, ())}
TABLES = frozenset(key.path[:end] for key in KEYS.values() for end in range(1, len(key.path)))


def validation_error(key: Key, value: object) -> str | None:
    """Return an error message that describes the valid values, or None if the value is valid."""
    if key.kind is Kind.NETWORKS:
        return networks.validation_error(without_passwords(value))
    if _is_valid(key, value):
        return None
    suggestion = suggest(value, key.choices) if isinstance(value, str) else None
    hint = f"; did you mean {format_value(suggestion)}?" if suggestion else ""
    if isinstance(value, list):
        item_suggestions = [suggest(item, key.choices) for item in value if item not in key.choices]
        formatted = [format_value(item) for item in item_suggestions if item]
        hint = f"; did you mean {', '.join(formatted)}?" if formatted else ""
    return f"expected {key.expected}, got {format_value(value)}{hint}"


def _is_valid(key: Key, value: object) -> bool:
    if key.kind is Kind.INTEGER:
        # Python's bool is a subclass of int, but a TOML boolean is not a valid integer.
        if not isinstance(value, int) or isinstance(value, bool):
            return False
        low = key.minimum if key.minimum is not None else value
        high = key.maximum if key.maximum is not None else value
        return low <= value <= high
    if key.kind is Kind.BOOLEAN:
        return isinstance(value, bool)
    if key.kind is Kind.LIST:
        return isinstance(value, list) and all(_is_valid_string(key, item) for item in value)
    if key.kind is Kind.TABLE:
        return isinstance(value, dict) and all(
            is_label_key(name) and _is_valid_string(key, item) for name, item in value.items()
        )
    return _is_valid_string(key, value)


def _is_valid_string(key: Key, value: object) -> bool:
    if not isinstance(value, str):
        return False
    return value in key.choices if key.choices else key.form.accepts(value)


def parse_text(key: Key, text: str) -> object:
    """Parse an environment variable or a flag value. Lists and tables are comma separated.

    A scalar or a malformed table is returned as unchanged text. Later,
    `blixard.config.normalize.normalize_value` converts that text or `validation_error` reports it.
    """
    if key.kind is Kind.LIST:
        return [part.strip() for part in text.split(",")] if text.strip() else []
    if key.kind in {Kind.TABLE, Kind.NETWORKS}:
        try:
            table = parse.pairs(text)
        except parse.SpellingError:
            return text
        return table if key.kind is Kind.TABLE else networks.from_pairs(table)
    return text


def suggest(word: object, known: Iterable[str], cutoff: float = 0.6) -> str | None:
    """Return the known word closest to a mistyped word, or None if no word is close."""
    close = difflib.get_close_matches(str(word), list(known), n=1, cutoff=cutoff)
    return close[0] if close else None


def unknown_key_message(path: tuple[str, ...]) -> str:
    """Return the error message for an unknown key or table, given its parsed path."""
    parent, last = path[:-1], path[-1]
    siblings = sorted(
        {key.path[len(parent)] for key in KEYS.values() if key.path[: len(parent)] == parent}
    )
    elsewhere = [key.name for key in KEYS.values() if key.path[-1] == last]
    suggestion = suggest(last.lower(), siblings) or (elsewhere[0] if len(elsewhere) == 1 else None)
    if not (suggestion or siblings):
        return (
            f"unknown table {dotted_key(parent)}; {unknown_key_message(parent).partition('; ')[2]}"
        )
    return (
        f"unknown key; did you mean {suggestion}?"
        if suggestion
        else f"unknown key; known: {', '.join(siblings)}"
    )


def dotted_key(path: Iterable[str]) -> str:
    """Format a path as a TOML dotted key, quoting the parts that are not bare keys."""
    return ".".join(
        part if re.fullmatch(r"[A-Za-z0-9_-]+", part) else format_value(part) for part in path
    )


def format_value(value: object) -> str:
    """Format a value as TOML on one line, without passwords, truncated to a readable length."""
    text = to_toml(without_passwords(value))
    return text if len(text) <= _SHOWN_CHARACTERS else text[:_SHOWN_CHARACTERS] + "…"


def without_passwords(value: object) -> object:
    """Return a value in which the password of each URL is masked."""
    if isinstance(value, dict):
        return {without_passwords(name): without_passwords(item) for name, item in value.items()}
    if isinstance(value, list):
        return [without_passwords(item) for item in value]
    return _URL_PASSWORD.sub(r"\1[redacted]", value) if isinstance(value, str) else value


def to_toml(value: object) -> str:
    """Format a value as TOML on one line."""
    if isinstance(value, dict):
        text = "{" + ", ".join(f"{dotted_key([k])} = {to_toml(v)}" for k, v in value.items()) + "}"
    elif isinstance(value, list):
        text = "[" + ", ".join(map(to_toml, value)) + "]"
    elif isinstance(value, date | time):
        text = value.isoformat()
    elif isinstance(value, str | bool):
        text = json.dumps(value, ensure_ascii=False)
    else:
        text = str(value)
    return text
