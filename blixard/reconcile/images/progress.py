"""Describes the progress of an image transfer for status messages. Pure."""

from __future__ import annotations

from blixard.model.syntax.sizes import format_bytes
from blixard.model.transfer import Transfer, TransferPhase

PROGRESS_SECONDS = 5.0
"""How often a status message is updated. Each update is a log entry."""
PROBLEMS_MAX = 3


def describe_transfer(image: str, transfer: Transfer, verb: str = "fetching") -> str:
    """Return a one-line description of a transfer's progress."""
    size = format_bytes(transfer.total_bytes)
    if transfer.phase is TransferPhase.WAITING:
        return f"waiting for image {image} ({size})"
    if transfer.phase is TransferPhase.VERIFYING:
        return f"verifying image {image} ({size})"
    senders = " and ".join(
        peer.node for peer in transfer.sources if peer.bytes and not peer.problem
    )
    remaining = "" if transfer.eta_seconds is None else f", {transfer.eta_seconds} s remaining"
    source = f" from {senders}" if senders else ""
    return f"{verb} image {image}{source}: {format_bytes(transfer.done_bytes)} of {size}{remaining}"


def describe_stall(image: str, transfer: Transfer | None, error: str) -> str:
    """Return why a streamed image makes no progress, and what that means for the guest.

    :param error: the error that ended the last transfer, or ''.
    """
    sources = () if transfer is None else transfer.sources
    problems = [f"{peer.node}: {peer.problem}" for peer in sources if peer.problem]
    why = "; ".join(problems[:PROBLEMS_MAX]) or error or "no node is sending it"
    return (
        f"image {image} is not arriving ({why}): the guest pauses when it reads a missing block, "
        "and resumes when the transfer continues"
    )
