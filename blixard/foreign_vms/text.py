"""Decodes a VM description file into text, and parses XML with limits on size and depth."""

from __future__ import annotations

import re
from xml.etree.ElementTree import Element, TreeBuilder
from xml.parsers import expat

from blixard.foreign_vms.machine import description_error
from blixard.model.syntax import text_files

DEPTH_MAX = 64
NODES_MAX = 100_000
NAME_MAX = 256

_DECLARATION = re.compile(r"\A\s*<\?xml[^>]*\?>")


def decode_text(data: bytes) -> str:
    """Decode text in any of the encodings that editors and shells commonly write.

    :raises BlixardError: INVALID_ARGUMENT if the data is not text.
    """
    try:
        return text_files.decode(data)
    except text_files.NotText as error:
        raise description_error(str(error)) from error


def parse_xml(text: str) -> Element:
    """Parse XML and return the root. Namespaces are stripped, as they vary between exporters.

    :raises BlixardError: INVALID_ARGUMENT if the XML is malformed or exceeds a limit. A syntax
        error is reported with its line number.
    """
    # Namespace processing stays off: it copies the namespace's URI into every name, so memory
    # would grow with the product of the URI's length and the number of names.
    parser, builder = expat.ParserCreate(), _BoundedBuilder()
    parser.buffer_text = True
    parser.StartDoctypeDeclHandler = _reject_doctype
    parser.StartElementHandler = builder.start
    parser.EndElementHandler = builder.end
    parser.CharacterDataHandler = builder.tree.data
    # Drop the XML declaration: its encoding is often wrong once an editor has saved the file.
    body = _DECLARATION.sub(lambda match: "\n" * match[0].count("\n"), text)
    try:
        parser.Parse(body, True)
    except expat.ExpatError as error:
        raise description_error(f"it is not well-formed XML: {error}") from error
    return builder.tree.close()


class _BoundedBuilder:
    """Builds the element tree. Rejects a document that is far larger than any real description."""

    def __init__(self) -> None:
        self.tree = TreeBuilder()
        self._depth = 0
        self._nodes = 0

    def start(self, tag: str, attributes: dict[str, str]) -> None:
        self._depth += 1
        self._nodes += 1 + len(attributes)
        if self._depth > DEPTH_MAX:
            raise description_error(f"its elements are nested more than {DEPTH_MAX} levels deep")
        if self._nodes > NODES_MAX:
            raise description_error(f"it has more than {NODES_MAX} elements and attributes")
        local_attributes = {
            _local_name(name): value
            for name, value in attributes.items()
            if name.partition(":")[0] != "xmlns"
        }
        self.tree.start(_local_name(tag), local_attributes)

    def end(self, tag: str) -> None:
        self._depth -= 1
        self.tree.end(_local_name(tag))


def _reject_doctype(*_: object) -> None:
    """Reject a DOCTYPE, because it can define entities that expand without limit."""
    raise description_error(
        "it has a DOCTYPE, which neither OVF tools nor libvirt write: remove the DOCTYPE"
    )


def attribute(element: Element, path: str, name: str, default: str = "") -> str:
    """Return an attribute of the first element at a path."""
    child = element.find(path)
    return default if child is None else child.get(name, default)


def text_at(element: Element, path: str) -> str:
    """Return the text of the first element at a path, without surrounding white space."""
    return element.findtext(path, "").strip()


def _local_name(name: str) -> str:
    if len(name) > NAME_MAX:
        raise description_error(
            f"it has an element or attribute name of more than {NAME_MAX} characters"
        )
    return name.rpartition(":")[2]
