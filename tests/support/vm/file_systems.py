"""Builds disks with real file systems, without mounting them."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

MIB = 1 << 20
HOSTS = b"127.0.0.1 localhost\n"


def run(*command: object, given: str = "") -> None:
    environment = {"PATH": f"{os.environ['PATH']}:/usr/sbin:/sbin", "LC_ALL": "C.UTF-8"}
    arguments = list(map(str, command))
    subprocess.run(
        arguments, input=given.encode(), env=environment, check=True, capture_output=True
    )


def ext4(directory: Path, files: dict[str, bytes] | None = None, *, size_mib: int = 4) -> Path:
    """Return an ext4 image with ``/etc/hosts``, `files`, and the contents of `directory`/tree."""
    tree, image = directory / "tree", directory / "ext4.img"
    for name, data in {"etc/hosts": HOSTS, **(files or {})}.items():
        (tree / name).parent.mkdir(parents=True, exist_ok=True)
        (tree / name).write_bytes(data)
    run("mkfs.ext4", "-qF", "-b", 4096, "-O", "^has_journal", "-d", tree, image, f"{size_mib}M")
    return image


def partitioned(path: Path, table: str, contents: dict[int, Path], *, size_mib: int) -> Path:
    """Write a disk with an sfdisk script, and each of `contents` at its offset in MiB."""
    with path.open("wb") as disk:
        disk.truncate(size_mib * MIB)
    run("sfdisk", path, given=table)
    with path.open("r+b") as disk:
        for offset_mib, content in contents.items():
            disk.seek(offset_mib * MIB)
            disk.write(content.read_bytes())
    return path
