"""Parses option values. The parsers raise typer.BadParameter for invalid input."""

from __future__ import annotations

import sys
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, TextIO, TypeVar
from weakref import WeakSet

import typer
from msgspec import UNSET

from blixard.config.text_files import TooLarge, read_stream, read_text
from blixard.model.errors import BlixardError
from blixard.model.hardware import DiskBus
from blixard.model.syntax import parse as spelling
from blixard.model.syntax.disk_options import VOLUME_KEYS
from blixard.model.syntax.durations import parse_seconds
from blixard.model.syntax.sizes import parse_mib
from blixard.model.syntax.text_files import NotText
from blixard.model.vm import DiskSpec

T = TypeVar("T")

MEMBER_PORT = 7002
"""The default port of cluster.bind_address, at which members reach each other."""

_consumed_streams: WeakSet[TextIO] = WeakSet()
"""The input streams that an option has already read. A second option would get no data."""


def size_mib(text: str) -> int:
    """Parse a size option into MiB."""
    return _parse_option(parse_mib, text)


def mib_per_second(text: str) -> int:
    """Parse a rate option into MiB per second."""
    return _parse_option(spelling.rate, text)


def mbit_per_second(text: str) -> int:
    """Parse a network rate option into Mbit per second."""
    return _parse_option(spelling.bit_rate, text)


def seconds(text: str) -> int:
    """Parse a duration option into seconds."""
    return _parse_option(parse_seconds, text)


def text_file(path: str) -> str:
    """Read the text file that an option names; ``-`` is standard input.

    The file is read while arguments are parsed, because the event loop would prevent Ctrl-C from
    interrupting a blocking read.

    :raises typer.BadParameter: if the file is unreadable, too large, or not text.
    """
    name = "standard input" if path == "-" else path
    try:
        return _read_stdin() if path == "-" else read_text(Path(path))
    except OSError as error:
        raise typer.BadParameter(f"{name}: {error.strerror}") from error
    except (NotText, TooLarge) as error:
        raise typer.BadParameter(f"{name}: {error}") from error


def _read_stdin() -> str:
    if sys.stdin in _consumed_streams:
        raise typer.BadParameter(
            "another option has already read standard input; give a file name instead"
        )
    _consumed_streams.add(sys.stdin)
    return read_stream(sys.stdin.buffer)


def mapping(items: Sequence[str] | None, option: str) -> dict[str, str]:
    """Parse repeated KEY=VALUE options. Reject a missing key or ``=``, and duplicate keys."""
    parsed: dict[str, str] = {}
    for item in items or ():
        key, equals, value = item.partition("=")
        if not key or not equals:
            raise typer.BadParameter(f"{item!r} is not KEY=VALUE", param_hint=option)
        if key in parsed:
            raise typer.BadParameter(f"{key!r} is given twice", param_hint=option)
        parsed[key] = value
    return parsed


def host_and_port(address: str) -> str:
    """Normalize HOST:PORT, with an IPv6 address in brackets. Reject ambiguous input."""
    return _parse_option(spelling.bracketed, address)


def with_port(address: str, known: str) -> str:
    """Return the address with a port. The port defaults to that of the `known` address."""
    host = host_and_port(address)
    if host.endswith("]") or ":" not in host:
        return f"{host}:{known.rpartition(':')[2] or MEMBER_PORT}"
    return host


def disks(items: Sequence[str] | None) -> tuple[DiskSpec, ...]:
    """Parse repeated NAME[,KEY=VALUE...][,read-only] options."""
    return tuple(map(_parse_disk, items or ()))


def _parse_disk(item: str) -> DiskSpec:
    name, *words = (word.strip() for word in item.split(","))
    return DiskSpec(volume=name, **dict(map(_parse_disk_option, words)))


def _parse_disk_option(word: str) -> tuple[str, Any]:
    """Return a field of DiskSpec and its value."""
    key, equals, value = (part.strip() for part in word.partition("="))
    match key.lower().replace("_", "-"), value.lower():
        case "size", _ if equals:
            return "size_mib", size_mib(value)
        case "bus", bus if bus in tuple(DiskBus):
            return "bus", DiskBus(bus)
        case "read-only" | "readonly" | "ro", "" if not equals:
            return "read_only", True
        case "pool", pool if pool:
            return "pool", value
        case ("backup" | "replicate") as field, ("true" | "yes" | "false" | "no") as choice:
            return field, UNSET if choice in {"true", "yes"} else False
        case "rate-limit", _ if equals:
            return "limit_mib_per_second", mib_per_second(value) or UNSET
        case "iops-limit", number if number.isascii() and number.isdigit():
            return "limit_iops", int(number) or UNSET
    raise typer.BadParameter(
        f"{word!r} is not {VOLUME_KEYS.replace('BUS', '|'.join(DiskBus))} or read-only",
        param_hint="--volume",
    )


def split_image_reference(reference: str) -> tuple[str, str]:
    """Split NAME:VERSION. The version is required."""
    name, _, version = reference.partition(":")
    if not version:
        raise typer.BadParameter(
            f"{reference!r} has no version; see blixard image list",
            param_hint="NAME:VERSION",
        )
    return name, version


def _parse_option(parse: Callable[[str], T], text: str) -> T:
    try:
        return parse(text)
    except BlixardError as error:
        raise typer.BadParameter(error.message) from error
    except spelling.SpellingError as error:
        raise typer.BadParameter(str(error)) from error
