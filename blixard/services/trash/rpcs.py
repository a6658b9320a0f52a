"""Declares the RPCs for the trash."""

from __future__ import annotations

from blixard.model import requests as r
from blixard.model.syntax.validate import line
from blixard.services.base.rpc import Rpc
from blixard.services.trash import service
from blixard.services.validation.fields import NODE, required

_ENTRY = {**NODE, "id": required("the ID of a trash entry", line(36))}

RPCS = (
    Rpc(r.ListTrashRequest, service.list_trash, NODE),
    Rpc(r.AddToTrashRequest, service.change_entry, _ENTRY),
    Rpc(r.RestoreFromTrashRequest, service.change_entry, _ENTRY),
    Rpc(r.PurgeTrashRequest, service.change_entry, _ENTRY),
)
