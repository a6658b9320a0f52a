"""Hand-encodes the etcd requests that the benchmarks send (etcdserverpb, rpc.proto)."""

from __future__ import annotations

from collections.abc import Iterable

PUT, TRANSACTION = "/etcdserverpb.KV/Put", "/etcdserverpb.KV/Txn"


def put(key: bytes, value: bytes) -> bytes:
    """Encode a PutRequest: key = 1, value = 2."""
    return _field(1, key) + _field(2, value)


def transaction(puts: Iterable[bytes]) -> bytes:
    """Encode a TxnRequest without conditions: success = 2, each with request_put = 2."""
    return b"".join(_field(2, _field(2, request)) for request in puts)


def _field(number: int, content: bytes) -> bytes:
    """Encode a length-delimited field."""
    length, encoded = len(content), bytearray((number << 3 | 2,))
    while length > 0x7F:
        encoded.append(length & 0x7F | 0x80)
        length >>= 7
    encoded.append(length)
    return bytes(encoded) + content
