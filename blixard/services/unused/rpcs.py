"""Declares the RPCs for unused data."""

from __future__ import annotations

from blixard.model import requests as r
from blixard.model.syntax.rule import Rule
from blixard.model.syntax.validate import line, mask
from blixard.services.base.rpc import Rpc
from blixard.services.unused import adoption, deletion, listing
from blixard.services.validation.fields import NODE, OWNER, required

_ENTRY = {**NODE, "id": required("the ID of an entry", line(36))}

RPCS = (
    Rpc(r.ListUnusedDataRequest, listing.list_unused_data, {**NODE, "pool": line(63)}),
    Rpc(
        r.AdoptUnusedDataRequest,
        adoption.adopt_unused_data,
        {**_ENTRY, **OWNER, "new_name": line(127), "update_mask": Rule(mask)},
        check=adoption.check_request,
    ),
    Rpc(r.DeleteUnusedDataRequest, deletion.delete_unused_data, _ENTRY),
)
