"""Keeps results between runs. Unlike a shelf, the cache stays intact if the process is killed."""

from __future__ import annotations

import hashlib
import pickle
import shutil
from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

T = TypeVar("T")

DIRECTORY = Path(".cache/mutation/results")


def digest(*parts: object) -> str:
    """Return a key for values with a stable `repr`."""
    return hashlib.sha256(repr(parts).encode()).hexdigest()[:24]


def load(key: str, compute: Callable[[], T]) -> T:
    """Return the stored value. A missing value is computed and stored first."""
    if not (DIRECTORY / key).exists():
        store(key, compute())
    value: T = pickle.loads((DIRECTORY / key).read_bytes())
    return value


def store(key: str, value: object) -> None:
    DIRECTORY.mkdir(parents=True, exist_ok=True)
    temporary = DIRECTORY / f"{key}.new"
    temporary.write_bytes(pickle.dumps(value))
    temporary.replace(DIRECTORY / key)


def clear() -> None:
    if DIRECTORY.exists():
        shutil.rmtree(DIRECTORY)
