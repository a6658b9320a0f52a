"""A description's bytes as text, and as an XML tree."""

from __future__ import annotations

import re
from xml.etree.ElementTree import Element, ParseError, fromstring

from blixard.machines.machine import unreadable
from blixard.model import saved_text

_DECLARATION = re.compile(r"\A\s*<\?xml[^>]*\?>")
_DOCTYPE = re.compile(r"(?>[\s\ufeff]+|<\?.*?\?>|<!--.*?-->)*+<!DOCTYPE", re.DOTALL)


def decoded(data: bytes) -> str:
    """The text, as editors and shells save it. :raises BlixardError: INVALID_ARGUMENT."""
    try:
        return saved_text.decode(data)
    except saved_text.NotText as error:
        raise unreadable(str(error)) from error


def tree(text: str) -> Element:
    """The root, with all names stripped of their namespaces, which vary with the writer's version.

    :raises BlixardError: INVALID_ARGUMENT, with the line.
    """
    if _DOCTYPE.match(text):
        raise unreadable("it has a DOCTYPE, which neither OVF nor libvirt writes: take that out")
    # What the declaration says of the encoding is often wrong, once an editor has saved the file.
    body = _DECLARATION.sub(lambda found: "\n" * found[0].count("\n"), text)
    try:
        root = fromstring(body)  # noqa: S314 - without a DOCTYPE there are no entities
    except ParseError as error:
        raise unreadable(f"it is not well-formed XML: {error}") from error
    for element in root.iter():
        element.tag = _local(element.tag)
        element.attrib = {_local(name): value for name, value in element.attrib.items()}
    return root


def attribute(element: Element, path: str, name: str, default: str = "") -> str:
    """That of the first element at a path."""
    found = element.find(path)
    return default if found is None else found.get(name, default)


def _local(name: str) -> str:
    return name.rpartition("}")[2]
