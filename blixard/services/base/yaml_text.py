"""Writes the YAML of a resource before and after a change, for use in a diff."""

from __future__ import annotations

from collections.abc import Mapping

import yaml


class _Dumper(yaml.CSafeDumper):
    def ignore_aliases(self, data: object) -> bool:
        """Repeat a shared list or mapping, because an alias would hide its content in a diff."""
        return True


def dump(value: Mapping[str, object]) -> str:
    """Return the mapping as block-style YAML, preserving its order."""
    return yaml.dump(dict(value), Dumper=_Dumper, sort_keys=False, allow_unicode=True)
