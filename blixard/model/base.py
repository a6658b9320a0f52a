"""Defines the base class of all values that are stored, sent or compared."""

from __future__ import annotations

import msgspec


class Value(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, gc=False):
    """An immutable value. Mappings inside it are never mutated after construction.

    Instances are not tracked by the garbage collector. This is safe because an immutable value
    cannot be part of a reference cycle. If instances were tracked, scanning 100,000 records would
    block the process for a second.
    """
