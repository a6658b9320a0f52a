"""The request that cancels a live restore or a live import."""

from __future__ import annotations

from blixard.model.base import Value


class CancelLiveCopyRequest(Value, frozen=True):
    """`discard_writes` confirms the loss of what the guest has written since the copy began."""

    name: str = ""
    discard_writes: bool = False
    dry_run: bool = False
    expect_uuid: str = ""


class CancelLiveCopyReply(Value, frozen=True):
    """`changed` is false if the VM has no live copy. `warnings` say what is discarded."""

    changed: bool = False
    warnings: tuple[str, ...] = ()
