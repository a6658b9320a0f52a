"""Finds and reports the settings of a VM description that a reader does not recognize.

The reader of each format (OVF, Proxmox, libvirt) lists the settings that it understands, and
everything else is reported. A setting that a newer hypervisor adds is therefore never dropped
silently.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from xml.etree.ElementTree import Element

from blixard.foreign_vms.machine import sanitize

ANYTHING = "*"
_NAMES_PER_LINE = 10


class Vocabulary:
    """The elements and attributes that a reader recognizes below some element.

    :param paths: maps each element's path to its recognized attributes, separated by spaces. The
        top element has the path ''. The rule ``name`` accepts any value for the attribute, and
        ``name=a|b`` accepts only the listed values. The rule ``=a|b`` restricts the element's text.
        `ANYTHING` accepts the element with all its content.
    """

    def __init__(self, paths: Mapping[str, str]) -> None:
        self._wildcard_paths = {path for path, rules in paths.items() if rules == ANYTHING}
        self._values = {
            path: {
                name: frozenset(values.split("|") if values else ())
                for name, _, values in (rule.partition("=") for rule in rules.split())
            }
            for path, rules in paths.items()
        }

    def unrecognized(self, element: Element, path: str = "") -> Iterator[str]:
        """Yield the paths of unrecognized elements and attributes, like ``driver/@cache``."""
        if path in self._wildcard_paths:
            return
        values = self._values.get(path)
        if values is None:
            yield path
            return
        if "" in values and (element.text or "").strip() not in values[""]:
            yield path
        prefix = f"{path}/" if path else ""
        for name, value in element.attrib.items():
            if name not in values or (values[name] and value not in values[name]):
                yield f"{prefix}@{name}"
        for child in element:
            yield from self.unrecognized(child, prefix + child.tag)


def settings_not_imported(names: Iterable[str], owner: str = "") -> Iterator[str]:
    """Yield sentences that name these settings. Values are omitted, as some are passwords."""
    distinct = list(dict.fromkeys(names))
    of_owner = f" of {sanitize(owner)}" if owner else ""
    for start in range(0, len(distinct), _NAMES_PER_LINE):
        line = ", ".join(map(sanitize, distinct[start : start + _NAMES_PER_LINE]))
        yield f"these settings{of_owner} are not imported: {line}"
