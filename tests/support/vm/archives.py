"""Builds valid and invalid VM archives."""

from __future__ import annotations

import hashlib
import io
import tarfile

Member = tuple[str, bytes] | tarfile.TarInfo


def pack_tar(*members: Member, format_: int = tarfile.GNU_FORMAT) -> bytes:
    target = io.BytesIO()
    with tarfile.open(fileobj=target, mode="w", format=format_) as archive:
        for member in members:
            if isinstance(member, tarfile.TarInfo):
                archive.addfile(member)
            else:
                info = tarfile.TarInfo(member[0])
                info.size = len(member[1])
                archive.addfile(info, io.BytesIO(member[1]))
    return target.getvalue()


def checksum_file(manifest: bytes, disk: bytes, name: str = "disk.raw") -> bytes:
    lines = ((manifest, "vm.json"), (disk, name))
    return "".join(f"{hashlib.sha256(d).hexdigest()}  {n}\n" for d, n in lines).encode()


def valid_archive(manifest: bytes, disk: bytes, name: str = "disk.raw") -> bytes:
    """Return an archive with correct checksums for arbitrary content."""
    sums = checksum_file(manifest, disk, name)
    return pack_tar(("SHA256SUMS", sums), ("vm.json", manifest), (name, disk))


MANIFEST = b'{"kind": "blixard-vm", "version": 1, "spec": {"name": "archived"}}'
"""The smallest valid manifest."""
