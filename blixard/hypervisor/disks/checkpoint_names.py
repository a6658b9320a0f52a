"""Names checkpoints and validates read requests for all backends.

A *chain* is the series of checkpoints of one consumer, such as backup or replication. A
checkpoint's name is its chain's name, a dot, and 24 random hex digits.
"""

from __future__ import annotations

import asyncio
import re
import secrets
from collections.abc import Mapping

import msgspec

from blixard.hypervisor.contract.checkpoints import READ_BYTES_MAX, DiskReader
from blixard.model.errors import BlixardError, Code
from blixard.model.formats.boot_state import BootState

_CHAIN = re.compile(r"[a-z0-9-]{1,40}")
_CHECKPOINT = re.compile(r"([a-z0-9-]{1,40})\.[0-9a-f]{24}")


class OpenCheckpoint(msgspec.Struct, frozen=True, kw_only=True):
    """An implementation of blixard.hypervisor.contract.checkpoints.CheckpointExport."""

    checkpoint: str
    quiesced: bool
    root: DiskReader
    volumes: Mapping[str, DiskReader]
    boot_state: BootState
    stop_requested: asyncio.Event
    freeze_problem: str = ""


def check_chain(chain: str) -> str:
    """Return `chain`. Raise INVALID_ARGUMENT unless it is a valid chain name."""
    if not _CHAIN.fullmatch(chain):
        message = (
            f"{chain!r} is not a valid checkpoint chain name: use 1 to 40 characters from a-z, "
            "0-9 and -"
        )
        raise BlixardError(Code.INVALID_ARGUMENT, message, field="chain")
    return chain


def check_range(
    offset: int, length: int, size_bytes: int, max_length: int = READ_BYTES_MAX
) -> None:
    """Raise INVALID_ARGUMENT for a range that is too long or lies outside the disk."""
    if offset < 0 or not 0 <= length <= max_length or offset + length > size_bytes:
        message = (
            f"the range of {length} bytes at offset {offset} is outside the disk of {size_bytes} "
            f"bytes, or exceeds the limit of {max_length} bytes"
        )
        raise BlixardError(Code.INVALID_ARGUMENT, message, field="length")


def new_checkpoint_name(chain: str) -> str:
    """Return a new, unique checkpoint name in `chain`."""
    return f"{chain}.{secrets.token_hex(12)}"


def chain_of(checkpoint: str) -> str:
    """Return a checkpoint's chain; '' for a name that Blixard did not generate."""
    match = _CHECKPOINT.fullmatch(checkpoint)
    return match[1] if match else ""
