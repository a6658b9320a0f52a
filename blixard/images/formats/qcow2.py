"""Decides whether a qcow2 file is acceptable as an image, by validating its header.

Source: QEMU, ``docs/interop/qcow2.txt``; limits from ``block/qcow2.h`` and ``block/qcow2.c``.
An accepted image refers to no other file, and its tables lie within the file. Table entries are not
checked here: an entry that points past the end harms only the guest that reads it.
"""

from __future__ import annotations

from blixard.fileio.qcow2 import (
    COMPRESSION_TYPE,
    CORRUPT,
    DIRTY,
    EXTENDED_L2,
    EXTERNAL_DATA,
    MAGIC,
    V2_HEADER_BYTES,
    V3_HEADER_BYTES,
    Qcow2Header,
    decode_fields,
)
from blixard.model.errors import BlixardError, invalid

_CLUSTER_BITS_MIN = 9
_CLUSTER_BITS_MAX = 21
_CLUSTER_BITS_MIN_EXTENDED_L2 = 14
_REFCOUNT_ORDER_MAX = 6
_L1_TABLE_BYTES_MAX = 32 * 2**20
_REFCOUNT_TABLE_BYTES_MAX = 8 * 2**20
_SNAPSHOTS_MAX = 65536
_SNAPSHOT_ENTRY_BYTES_MIN = 40

_KNOWN_FEATURES = DIRTY | CORRUPT | EXTERNAL_DATA | COMPRESSION_TYPE | EXTENDED_L2

_FLATTEN_HINT = "convert it to a standalone image: qemu-img convert -O qcow2 SOURCE TARGET.qcow2"
_DECRYPT_HINT = (
    "decrypt it: qemu-img convert --object secret,id=key,file=PASSWORD_FILE --image-opts "
    "driver=qcow2,file.filename=SOURCE,encrypt.key-secret=key -O qcow2 TARGET.qcow2"
)


def validate_header(header: bytes) -> Qcow2Header:
    """Decode and validate the beginning of a qcow2 file.

    :param header: at least the first 105 bytes, or the whole file when it is shorter.
    :raises BlixardError: INVALID_ARGUMENT, field ``source``, when the image has a backing file, an
        external data file, encryption, unknown features, the dirty or corrupt bit set, or a value
        outside the specification or outside QEMU's limits.
    """
    if len(header) < V2_HEADER_BYTES:
        raise _damaged_error(f"the file ends after {len(header)} bytes, within the header")
    fields = decode_fields(header)
    magic, version = fields.magic, fields.version
    crypt_method, cluster_bits = fields.crypt_method, fields.cluster_bits
    if magic != MAGIC:
        raise _damaged_error(f"the magic is {magic.hex()!r}, not {MAGIC.hex()!r}")
    if version not in (2, 3):
        raise invalid(
            "source",
            f"qcow2 version {version} is not supported (only 2 and 3 are): {_FLATTEN_HINT}",
        )
    if fields.backing_offset:
        raise invalid("source", f"the qcow2 image has a backing file; {_FLATTEN_HINT}")
    if crypt_method:
        raise invalid(
            "source", f"the qcow2 image is encrypted (method {crypt_method}); {_DECRYPT_HINT}"
        )
    if not _CLUSTER_BITS_MIN <= cluster_bits <= _CLUSTER_BITS_MAX:
        raise _damaged_error(f"the cluster bits value {cluster_bits} is outside the range 9 to 21")
    if version == 3:
        if len(header) < V3_HEADER_BYTES:
            raise _damaged_error(
                f"the file ends after {len(header)} bytes, within the version 3 header"
            )
        _check_version_3(fields)
    return fields


def check_contained(header: Qcow2Header, size: int) -> None:
    """Check that the tables named by a header lie within a file of ``size`` bytes.

    :raises BlixardError: INVALID_ARGUMENT, field ``source``.
    """
    cluster = 1 << header.cluster_bits
    entries_per_l2 = cluster // header.l2_entry_bytes
    l1_needed = -(-header.size_bytes // (cluster * entries_per_l2))
    l1_bytes = header.l1_entries * 8
    refcount_bytes = header.refcount_table_clusters * cluster
    if header.l1_entries < l1_needed:
        raise _damaged_error(
            f"an L1 table of {header.l1_entries} entries cannot map "
            f"{header.size_bytes} bytes, which take {l1_needed}"
        )
    if l1_bytes > _L1_TABLE_BYTES_MAX:
        raise _damaged_error(
            f"the L1 table of {l1_bytes} bytes exceeds the limit of {_L1_TABLE_BYTES_MAX} bytes"
        )
    if not 0 < refcount_bytes <= _REFCOUNT_TABLE_BYTES_MAX:
        raise _damaged_error(
            f"the refcount table of {refcount_bytes} bytes is outside the range of 1 to "
            f"{_REFCOUNT_TABLE_BYTES_MAX} bytes"
        )
    if header.snapshots > _SNAPSHOTS_MAX:
        raise _damaged_error(f"{header.snapshots} snapshots exceed the limit of {_SNAPSHOTS_MAX}")
    _check_table("L1 table", header.l1_offset, l1_bytes, cluster, size)
    _check_table("refcount table", header.refcount_table_offset, refcount_bytes, cluster, size)
    if header.snapshots:
        length = header.snapshots * _SNAPSHOT_ENTRY_BYTES_MIN
        _check_table("snapshot table", header.snapshots_offset, length, cluster, size)


def _check_version_3(header: Qcow2Header) -> None:
    features, refcount_order = header.incompatible_features, header.refcount_order
    length, cluster_bits = header.header_length, header.cluster_bits
    if unknown := features & ~_KNOWN_FEATURES:
        bits = ", ".join(str(bit) for bit in range(64) if unknown >> bit & 1)
        raise invalid(
            "source", f"the qcow2 image uses unknown features (bits {bits}); {_FLATTEN_HINT}"
        )
    if features & EXTERNAL_DATA:
        raise invalid("source", f"the qcow2 image uses an external data file; {_FLATTEN_HINT}")
    if features & (DIRTY | CORRUPT):
        mark = "corrupt" if features & CORRUPT else "dirty (not closed cleanly)"
        raise invalid(
            "source", f"the qcow2 image is marked {mark}; repair it: qemu-img check -r all SOURCE"
        )
    if refcount_order > _REFCOUNT_ORDER_MAX:
        raise _damaged_error(
            f"refcount order {refcount_order} exceeds the limit of {_REFCOUNT_ORDER_MAX}"
        )
    if length < V3_HEADER_BYTES or length % 8 or length > 1 << cluster_bits:
        raise _damaged_error(
            f"header length {length} is not a multiple of 8 between 104 and the cluster size"
        )
    if features & EXTENDED_L2 and cluster_bits < _CLUSTER_BITS_MIN_EXTENDED_L2:
        raise _damaged_error(
            f"extended L2 entries require at least 14 cluster bits, not {cluster_bits}"
        )
    compression = header.compression_type
    if bool(features & COMPRESSION_TYPE) != bool(compression):
        raise _damaged_error(f"compression type {compression} contradicts its feature bit")
    if compression > 1:
        raise invalid("source", f"unknown qcow2 compression type {compression}; {_FLATTEN_HINT}")


def _check_table(name: str, offset: int, length: int, cluster: int, size: int) -> None:
    if offset < cluster or offset % cluster:
        raise _damaged_error(
            f"the {name} at offset {offset} does not start at a cluster boundary after the header"
        )
    if offset + length > size:
        raise _damaged_error(
            f"the {name} ends at offset {offset + length}, beyond the file's {size} bytes (the "
            "file may be truncated)"
        )


def _damaged_error(reason: str) -> BlixardError:
    return invalid("source", f"damaged qcow2 image: {reason}")
