"""The form of a spec that is kept: without the fields that newer versions added, where empty.

Equal states then have equal bytes, and one digest, whichever version wrote them; and a member of an
older version can read a command that says nothing new. Pure.
"""

from __future__ import annotations

from functools import cache
from itertools import compress
from operator import ne
from typing import Any, cast

import msgspec
from msgspec.structs import astuple, replace

from blixard.model.record import VmRecord
from blixard.model.vm import VmSpec

_FIRST = 11
"""So many of VmSpec's fields are as old as the snapshot's format; newer ones follow them."""

_EMPTY = astuple(VmSpec())


def stored(vm: VmRecord) -> VmRecord:
    """The record to encode."""
    spec = stored_spec(vm.spec)
    return vm if spec is vm.spec else replace(vm, spec=spec)


def stored_spec(spec: VmSpec) -> VmSpec:
    """The spec to encode, and for nothing else."""
    values = astuple(spec)
    kept = (True,) * _FIRST + tuple(map(ne, values[_FIRST:], _EMPTY[_FIRST:]))
    return spec if all(kept) else cast("VmSpec", _form(kept)(*compress(values, kept)))


@cache
def _form(kept: tuple[bool, ...]) -> Any:
    names = compress(VmSpec.__struct_fields__, kept)
    return msgspec.defstruct("StoredSpec", [(name, Any) for name in names])
