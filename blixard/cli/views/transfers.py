"""Formats image transfers as a table or as progress bars."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager

from blixard.cli.base.progress import format_bar, live_display
from blixard.cli.base.tables import table
from blixard.model.requests import ImageTransfer
from blixard.model.syntax.sizes import format_bytes
from blixard.model.transfer import TransferPhase

TransfersCallback = Callable[[Iterable[ImageTransfer]], None]


def transfer_table(transfers: Iterable[ImageTransfer]) -> str:
    """Format transfers as a table."""
    headers = ("IMAGE", "TO", "STATE", "DONE", "RATE", "LEFT", "FROM", "WHY")
    return table(
        headers,
        (
            (
                transfer.image,
                transfer.node,
                transfer.phase.value,
                f"{percent(transfer)} % of {format_bytes(transfer.total_bytes)}",
                f"{format_bytes(transfer.bytes_per_second)}/s" if transfer.bytes_per_second else "",
                f"{transfer.eta_seconds} s" if transfer.eta_seconds else "",
                format_sources(transfer),
                transfer.problem or transfer.reason,
            )
            for transfer in transfers
        ),
    )


def percent(transfer: ImageTransfer) -> int:
    """Return the percentage of a transfer that is done."""
    return 100 * transfer.done_bytes // transfer.total_bytes if transfer.total_bytes else 0


def format_sources(transfer: ImageTransfer) -> str:
    """Format how many bytes each source has contributed."""
    contributions = [
        f"{source.node} {format_bytes(source.bytes)}"
        f"{f' ({source.problem})' if source.problem else ''}"
        for source in transfer.sources
        if source.bytes or source.problem
    ]
    if transfer.reused_bytes:
        contributions.append(f"reused {format_bytes(transfer.reused_bytes)}")
    return ", ".join(contributions)


@contextmanager
def live_transfers(*, quiet: bool) -> Iterator[TransfersCallback]:
    """Show live progress of transfers on standard error, if it is a terminal."""
    with live_display(quiet=quiet) as draw:
        yield lambda transfers: draw(lambda: format_progress(transfers))


def format_progress(transfers: Iterable[ImageTransfer]) -> str:
    """Format a progress bar for each transfer, with a line below it for each source node."""
    lines = []
    for transfer in transfers:
        bar = format_bar(percent(transfer))
        left = f", {transfer.eta_seconds} s left" if transfer.eta_seconds else ""
        rate = f" {format_bytes(transfer.bytes_per_second)}/s" if transfer.bytes_per_second else ""
        phase = "" if transfer.phase is TransferPhase.FETCHING else f" {transfer.phase.value}"
        lines.append(
            f"{transfer.image} → {transfer.node}  {bar} {percent(transfer):3} %{phase}{rate}{left}"
        )
        lines += [
            f"    {source.node} ──▶ {transfer.node}  {format_bytes(source.bytes)}"
            f", {format_bytes(source.bytes_per_second)}/s"
            for source in transfer.sources
            if source.bytes
        ]
    return "\n".join(lines)
