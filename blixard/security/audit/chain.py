"""The lines of a chain and what makes them one: pure.

A line is ``HASH JSON``: the SHA-256 (hex) of the JSON's bytes, and one AuditEvent without its
hash. The JSON holds the hash of the line before, across files, so that no line can be changed,
removed, added or moved without the next ones contradicting it. ``sha256sum`` can check a line.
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
    """How far a chain has got: its last record, and the log entry up to which it is complete."""

    sequence: int = 0
    hash: str = GENESIS
    index: int = 0


class Broken(Exception):
    """A record is not what was written; the text says which and in what way."""


@dataclass
class Link:
    """The end of a chain while it is written or read: the next record must follow it."""

    sequence: int = 0
    hash: str = GENESIS
    index: int = 0

    def extend(self, event: AuditEvent) -> bytes:
        """The line of the next record, with its newline."""
        self.sequence += 1
        event = replace(event, sequence=self.sequence, previous=self.hash)
        body = {name: value for name, value in asdict(event).items() if name != "hash"}
        if not event.tenant:  # as members of older versions write it: their chains must agree
            del body["tenant"]
        if not event.address:
            del body["address"]
        data = _encoder.encode(body)
        self.hash = hashlib.sha256(data).hexdigest()
        self.index = max(self.index, event.index)
        return f"{self.hash} ".encode() + data + b"\n"

    def follow(self, line: bytes) -> AuditEvent:
        """The record of the next line, without its newline.

        :raises Broken: where it is not the record that belongs here.
        """
        event = decode(line)
        wanted = self.sequence + 1
        if event.sequence != wanted:
            raise Broken(f"record {event.sequence} stands where record {wanted} belongs")
        if event.previous != self.hash:
            raise Broken(f"record {wanted} does not follow from the record before it")
        self.sequence, self.hash = event.sequence, event.hash
        self.index = max(self.index, event.index)
        return event


def decode(line: bytes) -> AuditEvent:
    """The record of one line by itself. :raises Broken: where it contradicts its own hash."""
    stated, _, data = line.partition(b" ")
    if hashlib.sha256(data).hexdigest().encode() != stated:
        raise Broken("the line does not match its own hash: it was edited")
    try:
        return replace(_decoder.decode(data), hash=stated.decode())
    except msgspec.DecodeError as error:
        raise Broken(f"the line is no audit record: {error}") from error
