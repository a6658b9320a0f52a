"""Builds the cloud-init seed: an ISO 9660 image for the NoCloud data source.

Sources: cloud-init, "NoCloud" data source reference (volume label ``cidata``; files ``user-data``,
``meta-data``, ``network-config``); ECMA-119 for the layout.

The output is reproducible, so a seed is rewritten only when it has changed. pycdlib always writes
the current time, so the timestamps are blanked in the finished image.
"""

from __future__ import annotations

import io
import json
from collections.abc import Iterator

from blixard.hypervisor.contract.backend import Seed

VOLUME_LABEL = "cidata"

SECTOR_BYTES = 2048
_FIRST_DESCRIPTOR = 16 * SECTOR_BYTES
_VOLUME_DESCRIPTORS = (1, 2)  # primary; supplementary (Joliet) or enhanced
_TERMINATOR = 255
_VOLUME_DATES = slice(813, 813 + 4 * 17)  # ECMA-119 8.4.26 to 8.4.29
_UNSPECIFIED_DATE = b"0" * 16 + b"\0"  # ECMA-119 8.4.26.1: no date given
_ROOT_RECORD = 156
_RECORD_EXTENT = slice(2, 6)
_RECORD_SIZE = slice(10, 14)
_RECORD_DATE = slice(18, 25)
_EPOCH = bytes((70, 1, 1, 0, 0, 0, 0))  # ECMA-119 9.1.5: 1970-01-01 00:00:00 UTC


def seed_files(seed: Seed) -> dict[str, bytes]:
    """Return the files of the data source by name.

    meta-data is written as JSON, which every YAML parser accepts and which prevents injection.
    """
    meta = {"instance-id": seed.instance_id, "local-hostname": seed.hostname}
    files = {
        "meta-data": json.dumps(meta, ensure_ascii=True).encode() + b"\n",
        "user-data": seed.user_data.encode(),
    }
    if seed.network_config:
        files["network-config"] = seed.network_config.encode()
    if seed.vendor_data:
        files["vendor-data"] = seed.vendor_data.encode()
    return files


def build_seed(seed: Seed) -> bytes:
    """Return the seed as an ISO image.

    Names are stored both as ISO 9660:1999 and as Joliet, so a guest that supports either finds
    ``user-data`` under its exact name. Blocks for a few milliseconds.
    """
    from pycdlib import PyCdlib  # noqa: PLC0415 - keeps the daemon's startup fast

    iso = PyCdlib()
    iso.new(interchange_level=4, joliet=3, vol_ident=VOLUME_LABEL)
    image = io.BytesIO()
    try:
        for name, content in seed_files(seed).items():
            iso.add_fp(
                io.BytesIO(content), len(content), iso_path=f"/{name}", joliet_path=f"/{name}"
            )
        iso.write_fp(image)
    finally:
        iso.close()
    return blank_timestamps(image.getvalue())


def blank_timestamps(image: bytes) -> bytes:
    """Return the image with blank timestamps in its volume descriptors and root directories.

    Only for an image without sub-directories and without system-use fields.
    """
    blanked = bytearray(image)
    for descriptor in _descriptors(image):
        blanked[descriptor + _VOLUME_DATES.start : descriptor + _VOLUME_DATES.stop] = (
            _UNSPECIFIED_DATE * 4
        )
        root = descriptor + _ROOT_RECORD
        _blank_record(blanked, root)
        extent = _read_little_endian(image, root, _RECORD_EXTENT) * SECTOR_BYTES
        for record in _records(
            image, extent, extent + _read_little_endian(image, root, _RECORD_SIZE)
        ):
            _blank_record(blanked, record)
    return bytes(blanked)


def _blank_record(image: bytearray, record: int) -> None:
    image[record + _RECORD_DATE.start : record + _RECORD_DATE.stop] = _EPOCH


def _descriptors(image: bytes) -> Iterator[int]:
    offset = _FIRST_DESCRIPTOR
    while image[offset] != _TERMINATOR:
        if image[offset] in _VOLUME_DESCRIPTORS:
            yield offset
        offset += SECTOR_BYTES


def _records(image: bytes, start: int, end: int) -> Iterator[int]:
    offset = start
    while offset < end:
        length = image[offset]
        if length == 0:  # records do not cross sectors: the rest of this one is padding
            offset = (offset // SECTOR_BYTES + 1) * SECTOR_BYTES
            continue
        yield offset
        offset += length


def _read_little_endian(image: bytes, record: int, field: slice) -> int:
    return int.from_bytes(image[record + field.start : record + field.stop], "little")
