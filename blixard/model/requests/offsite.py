"""Requests and replies of OffsiteCopyService."""

from __future__ import annotations

from blixard.model.base import Value
from blixard.model.offsite import OffsiteCopy, OffsiteCopySpec


class SetOffsiteCopyRequest(Value, frozen=True):
    """`update_mask` names the fields of `spec` to apply; if it is empty, all fields apply."""

    spec: OffsiteCopySpec = OffsiteCopySpec()
    update_mask: tuple[str, ...] = ()
    dry_run: bool = False
    expect_revision: int = 0
    allow_unencrypted: bool = False
    create_only: bool = False


class StartOffsiteCopyRequest(Value, frozen=True):
    name: str = ""


class DeleteOffsiteCopyRequest(Value, frozen=True):
    name: str = ""


class OffsiteCopyReply(Value, frozen=True):
    """`copy` is None after a deletion. `run_number` is the run that StartOffsiteCopy requested."""

    changed: bool = False
    copy: OffsiteCopy | None = None
    run_number: int = 0
    warnings: tuple[str, ...] = ()


class ListOffsiteCopiesRequest(Value, frozen=True):
    pass


class ListOffsiteCopiesReply(Value, frozen=True):
    copies: tuple[OffsiteCopy, ...] = ()
