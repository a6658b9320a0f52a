"""Formats plain tables: no borders, two spaces between columns, one space before each row."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from blixard.model.tenant import DEFAULT


def table(headers: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """Format rows under their headers. Each column is as wide as its longest cell."""
    lines = [tuple(headers), *(tuple(sanitize_cell(cell) for cell in row) for row in rows)]
    widths = [max(len(cell) for cell in column) for column in zip(*lines, strict=True)]
    return "".join(f" {_pad_row(line, widths)}\n" for line in lines)


def tenant_table(
    headers: Sequence[str], rows: Iterable[Sequence[str]], tenants: Iterable[str]
) -> str:
    """Format a table, with a TENANT column if any row belongs to a non-default tenant."""
    owners = tuple(tenants)
    if not set(owners) - {"", DEFAULT}:
        return table(headers, rows)
    return table((*headers, "TENANT"), ((*r, t) for r, t in zip(rows, owners, strict=True)))


def pairs(rows: Iterable[tuple[str, str]]) -> str:
    """Format one name and value per line, omitting empty values."""
    kept = [(name, sanitize_cell(value)) for name, value in rows if value]
    width = max((len(name) for name, _ in kept), default=0)
    return "".join(f" {name.ljust(width)}  {value}\n" for name, value in kept)


def sanitize_cell(cell: str) -> str:
    """Replace a cell's unprintable characters with ``?``. An empty cell becomes ``-``."""
    text = "".join(char if char.isprintable() else "?" for char in cell)
    return text or "-"


def _pad_row(line: Sequence[str], widths: Sequence[int]) -> str:
    return "  ".join(cell.ljust(width) for cell, width in zip(line, widths, strict=True)).rstrip()
