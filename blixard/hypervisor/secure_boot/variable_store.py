"""Reads and extends the signature databases in an OVMF variable store. No I/O.

A guest or an uploaded file controls a store's content, so every length is checked. All functions
raise ValueError for a malformed store.

Sources: EDK II's MdeModulePkg/Include/Guid/VariableFormat.h, and "Signature Database" in the UEFI
specification.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator
from typing import Any, NamedTuple
from uuid import UUID


class VariableId(NamedTuple):
    """A variable's vendor GUID and name, as the store encodes them."""

    vendor: bytes
    name: bytes


KEK = VariableId(UUID("8be4df61-93ca-11d2-aa0d-00e098032b8c").bytes_le, "KEK\0".encode("utf-16-le"))
"""The key exchange keys, which sign updates of `DB`."""
DB = VariableId(UUID("d719b2cb-3d3a-4596-a3bc-dad00e67656f").bytes_le, "db\0".encode("utf-16-le"))
"""The certificates that sign boot loaders."""

_AUTHENTICATED_STORE = UUID("aaf32c78-947b-439a-a180-2e144ec37792").bytes_le
_X509 = UUID("a5c059a1-94e4-4aa7-87b5-ab155c2bf072").bytes_le
_GUID_BYTES = 16
_VOLUME_HEADER = struct.Struct("<40x4s4xH")  # signature, header length
_STORE_HEADER = struct.Struct("<16sI8x")  # format, size including this header
_VARIABLE_HEADER = struct.Struct("<2sB33sII16s")  # marker, state, metadata, two sizes, vendor
_LIST_HEADER = struct.Struct("<16sIII")  # type, and the sizes of list, extra header and one entry
_MARKER = b"\xaa\x55"
_ERASED = b"\xff"
_UNFINISHED_HEADER, _ADDED, _BEING_REPLACED = 0xFF, 0x3F, 0x3E


class _Variable(NamedTuple):
    metadata: bytes  # attributes, counter, timestamp and key index
    data: bytes


def certificates(store: bytes, database: VariableId) -> list[bytes]:
    """Return the X.509 certificates (DER) in a database; none if the database does not exist."""
    variable = _read_variables(store).get(database)
    return [] if variable is None else list(_parse_certificates(variable.data))


def with_certificate(store: bytes, database: VariableId, owner: UUID, certificate: bytes) -> bytes:
    """Return the store with a certificate (DER) appended to an existing database.

    The space of deleted variables is reclaimed. All other variables stay unchanged.
    """
    variables = _read_variables(store)
    entry = owner.bytes_le + certificate
    header = _LIST_HEADER.pack(_X509, _LIST_HEADER.size + len(entry), 0, len(entry))
    old = variables[database]
    variables[database] = old._replace(data=old.data + header + entry)
    content = b"".join(_encode(key, variable) for key, variable in variables.items())
    start, end = _variable_area(store)
    if len(content) > end - start:
        raise ValueError("the variable store is full")
    return store[:start] + content.ljust(end - start, _ERASED) + store[end:]


def _variable_area(store: bytes) -> tuple[int, int]:
    signature, offset = _unpack(_VOLUME_HEADER, store, 0)
    kind, size = _unpack(_STORE_HEADER, store, offset)
    if (signature, kind) != (b"_FVH", _AUTHENTICATED_STORE) or offset + size > len(store):
        raise ValueError("the file is not a raw OVMF variable store")
    return _aligned(offset + _STORE_HEADER.size), offset + size


def _read_variables(store: bytes) -> dict[VariableId, _Variable]:
    variables: dict[VariableId, _Variable] = {}
    offset, end = _variable_area(store)
    while store.startswith(_MARKER, offset, end):
        _, state, metadata, name_size, data_size, vendor = _unpack(_VARIABLE_HEADER, store, offset)
        if state == _UNFINISHED_HEADER:
            name_size = data_size = 0
        name_start = offset + _VARIABLE_HEADER.size
        data_start = name_start + name_size
        if (data_end := data_start + data_size) > end:
            raise ValueError("a variable extends beyond the variable store")
        key = VariableId(vendor, store[name_start:data_start])
        # If the guest lost power while it replaced a variable, the old value is still valid.
        if state == _ADDED or (state == _BEING_REPLACED and key not in variables):
            variables[key] = _Variable(metadata, store[data_start:data_end])
        offset = _aligned(data_end)
    return variables


def _encode(key: VariableId, variable: _Variable) -> bytes:
    header = _VARIABLE_HEADER.pack(
        _MARKER, _ADDED, variable.metadata, len(key.name), len(variable.data), key.vendor
    )
    encoded = header + key.name + variable.data
    return encoded.ljust(_aligned(len(encoded)), _ERASED)


def _parse_certificates(data: bytes) -> Iterator[bytes]:
    offset = 0
    while offset < len(data):
        kind, list_size, header_size, entry_size = _unpack(_LIST_HEADER, data, offset)
        start, end = offset + _LIST_HEADER.size + header_size, offset + list_size
        if not start <= end <= len(data) or entry_size < _GUID_BYTES:
            raise ValueError("a signature list has an invalid size")
        if kind == _X509:
            for entry in range(start, end, entry_size):
                yield data[entry + _GUID_BYTES : entry + entry_size]
        offset = end


def _unpack(layout: struct.Struct, data: bytes, offset: int) -> tuple[Any, ...]:
    if offset + layout.size > len(data):
        raise ValueError("the variable store is truncated")
    return layout.unpack_from(data, offset)


def _aligned(size: int) -> int:
    return size + -size % 4
