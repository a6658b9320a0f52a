"""Reads the RBD pool of the lab's Ceph.

Ceph's Python binding works only with the system's interpreter, so this file also runs as a program
there. One lasting connection is much cheaper than a run of `rbd` for each poll.
"""

from __future__ import annotations

import importlib
import pickle
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

_IMAGE_OBJECTS = ("rbd_id.", "rbd_header.", "rbd_data.", "rbd_object_map.")


class CephReader:
    """Methods take a disk's path, ``rbd:POOL/IMAGE``."""

    def __init__(self, process: subprocess.Popen[bytes], pool: str) -> None:
        self._process, self._pool = process, pool

    def find(self, suffix: str) -> str:
        """Return the path of the image whose name ends so, or ''."""
        names = (name for name in self._ask("images") if name.endswith(suffix))
        return next((f"rbd:{self._pool}/{name}" for name in names), "")

    def size(self, path: str) -> int:
        """Return an image's size, or 0 if it is missing."""
        return int(self._ask("size", path.partition("/")[2], "") or 0)

    def read(self, path: str, snapshot: str = "") -> bytes | None:
        """Return the content of an image or a snapshot, or None if it is missing."""
        content: bytes | None = self._ask("read", path.partition("/")[2], snapshot)
        return content

    def leftovers(self) -> list[str]:
        """Return the objects that belong to any image, even one in the trash, or to its state."""
        names = self._ask("objects")
        return [
            name for name in names if name.startswith(_IMAGE_OBJECTS) or name.endswith(".state")
        ]

    def _ask(self, *request: str) -> Any:
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        pickle.dump(request, self._process.stdin)
        self._process.stdin.flush()
        return pickle.load(self._process.stdout)


@contextmanager
def ceph_reader(configuration: Path, pool: str) -> Iterator[CephReader]:
    """Connect to a pool as Ceph's administrator."""
    command = ("/usr/bin/python3", "-I", __file__, str(configuration), pool)
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        try:
            yield CephReader(process, pool)
        finally:
            process.kill()


def _answer(pool: Any, kind: str, name: str = "", snapshot: str = "") -> object:
    rbd = importlib.import_module("rbd")
    if kind == "images":
        return rbd.RBD().list(pool)
    if kind == "objects":
        return [entry.key for entry in pool.list_objects()]
    try:
        with rbd.Image(pool, name, snapshot=snapshot or None, read_only=True) as image:
            return image.size() if kind == "size" else image.read(0, image.size())
    except rbd.ImageNotFound:
        return None


def _serve(configuration: str, pool_name: str) -> None:
    rados = importlib.import_module("rados")
    with rados.Rados(conffile=configuration) as cluster, cluster.open_ioctx(pool_name) as pool:
        while sys.stdin.buffer.peek(1):  # type: ignore[attr-defined]
            request = pickle.load(sys.stdin.buffer)
            pickle.dump(_answer(pool, *request), sys.stdout.buffer)
            sys.stdout.buffer.flush()


if __name__ == "__main__":
    _serve(*sys.argv[1:])
