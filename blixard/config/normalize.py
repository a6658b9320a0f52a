"""Normalizes the accepted spellings of setting values to a canonical form. Performs no I/O."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from functools import partial

from blixard.config.formats import FORMATS, is_ip
from blixard.config.keys import Key, Kind, parse_text
from blixard.model.syntax import parse

_PARSER_BY_UNIT: Mapping[str, Callable[[str], int]] = {
    "bytes": partial(parse.size, unit=1),
    "MiB": parse.size,
    "GiB": partial(parse.size, unit=parse.GIB),
    "MiB/s": parse.rate,
    "seconds": parse.duration,
    "hours": partial(parse.duration, unit=3600),
}
_BOOLEANS = {
    **dict.fromkeys(("true", "yes", "on", "1"), True),
    **dict.fromkeys(("false", "no", "off", "0"), False),
}
_FORMATS_WITH_PORT = tuple(FORMATS[name] for name in ("address", "address?", "bind_address"))
_FORMATS_WITH_SCHEME = tuple(FORMATS[name] for name in ("etcd", "uri", "url?"))
_URL = re.compile(r"([A-Za-z][A-Za-z0-9+.-]*)://([^/]*)(.*)", re.DOTALL)


def normalize_value(key: Key, value: object) -> object:
    """Return the canonical form of a value. Leave an unrecognized value for validation to report.

    :raises SpellingError: for an invalid size or duration, or for an ambiguous value.
    """
    if key.kind is Kind.LIST and isinstance(value, list):
        return [_normalize_string(key, item) if isinstance(item, str) else item for item in value]
    if not isinstance(value, str):
        return value
    if key.kind is Kind.INTEGER:
        if re.fullmatch(r"-?[0-9]{1,18}", value.strip()):
            return int(value)
        return _PARSER_BY_UNIT[key.unit](value) if key.unit in _PARSER_BY_UNIT else value
    if key.kind is Kind.BOOLEAN:
        return _BOOLEANS.get(value.strip().lower(), value)
    if key.kind is Kind.TABLE:
        return parse_text(key, value)
    return _normalize_string(key, value) if key.kind is Kind.STRING else value


def _normalize_string(key: Key, text: str) -> str:
    if key.choices:
        return text.strip().lower() if text.strip().lower() in key.choices else text
    if key.form.accepts(text):
        return text
    canonical = _canonical_spelling(key, text)
    return canonical if canonical and key.form.accepts(canonical) else text


def _canonical_spelling(key: Key, text: str) -> str:
    if key.form in _FORMATS_WITH_PORT:
        return parse.bracketed(text)
    if key.form is FORMATS["host"] and text[:1] + text[-1:] == "[]" and is_ip(text[1:-1]):
        return text[1:-1]
    if key.form in _FORMATS_WITH_SCHEME and (url := _URL.fullmatch(text)):
        rest = "" if key.form is FORMATS["etcd"] and url[3] == "/" else url[3]
        return f"{url[1].lower()}://{parse.bracketed(url[2])}{rest}"
    return text
