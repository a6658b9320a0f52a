"""Encodes and verifies the lines of an audit hash chain. Does no I/O.

A line has the form ``HASH JSON``. JSON is one AuditEvent without its `hash` field, and HASH is the
SHA-256 (hex) of the JSON bytes. The JSON contains the hash of the previous line, even if that line
is in the previous file. Changing, removing, adding or moving a line therefore invalidates the lines
after it. ``sha256sum`` can check a line.
"""

from __future__ import annotations

import hashlib
from dataclasses import dataclass

import msgspec
from msgspec.structs import asdict, replace

from blixard.model.audit import AuditEvent
from blixard.model.base import Value

GENESIS = "0" * 64
"""The `previous` of a chain's first record."""

_encoder = msgspec.json.Encoder()
_decoder = msgspec.json.Decoder(AuditEvent)


class Head(Value, frozen=True):
    """A chain's last record, and the consensus log index up to which the chain is complete."""

    sequence: int = 0
    hash: str = GENESIS
    index: int = 0


class BrokenChain(Exception):
    """A record fails verification. The message names the record and the problem."""


@dataclass
class ChainCursor:
    """The current end of a chain that is being written or read."""

    sequence: int = 0
    hash: str = GENESIS
    index: int = 0

    def extend(self, event: AuditEvent) -> bytes:
        """Advance the chain by `event` and return the event's line, including the newline."""
        self.sequence += 1
        event = replace(event, sequence=self.sequence, previous=self.hash)
        body = asdict(event)
        del body["hash"], body["actions"]
        # Omit these fields if they are empty, because all nodes must compute the same hash, also
        # for replayed commands from before the fields existed.
        for name in ("tenant", "address", "changes"):
            if not body[name]:
                del body[name]
        data = _encoder.encode(body)
        self.hash = hashlib.sha256(data).hexdigest()
        self.index = max(self.index, event.index)
        return f"{self.hash} ".encode() + data + b"\n"

    def verify_next(self, line: bytes) -> AuditEvent:
        """Verify the next line (given without its newline) and return its record.

        :raises BrokenChain: if the record does not continue the chain.
        """
        event = decode(line)
        expected = self.sequence + 1
        if event.sequence != expected:
            raise BrokenChain(f"found record {event.sequence} where record {expected} was expected")
        if event.previous != self.hash:
            raise BrokenChain(f"record {expected} does not contain the hash of the previous record")
        self.sequence, self.hash = event.sequence, event.hash
        self.index = max(self.index, event.index)
        return event


def decode(line: bytes) -> AuditEvent:
    """Decode one line without checking its position in the chain.

    :raises BrokenChain: if the line does not match its hash or is not an audit record.
    """
    stated_hash, _, data = line.partition(b" ")
    if hashlib.sha256(data).hexdigest().encode() != stated_hash:
        raise BrokenChain("the line does not match its hash: it was edited")
    try:
        return replace(_decoder.decode(data), hash=stated_hash.decode())
    except msgspec.DecodeError as error:
        raise BrokenChain(f"the line is not an audit record: {error}") from error
