"""Makes Ansible's processes cheaper. Python runs this file if its directory is in PYTHONPATH.

Each task imports its module from a new zip file, which has no bytecode. zipimport then compiles
every file twice, which takes more than half of a small module's processor time.
"""

from __future__ import annotations

import _imp
import gc
import marshal
import os
import sys
import zipimport
from contextlib import suppress
from importlib.util import source_hash
from types import CodeType

_CACHE = os.path.join(os.path.dirname(__file__), "__pycache__")
_compile_source = zipimport._compile_source


def _compile_with_cache(pathname: str, source: bytes, *more: object) -> CodeType:
    # The hash also covers the interpreter's bytecode version.
    cached = os.path.join(_CACHE, f"{source_hash(source).hex()}-{sys.flags.optimize}")
    with suppress(OSError, EOFError), open(cached, "rb") as file:
        code = marshal.loads(file.read())
        _imp._fix_co_filename(code, pathname)
        return code
    code = _compile_source(pathname, source, *more)
    with suppress(OSError):  # A module can run as a user who may not write here.
        os.makedirs(_CACHE, exist_ok=True)
        with open(draft := f"{cached}.{os.getpid()}", "wb") as file:
            marshal.dump(code, file)
        os.replace(draft, cached)
    return code


zipimport._compile_source = _compile_with_cache
# Ansible forks for each task, and a collection in a fork copies most of the parent's memory.
gc.set_threshold(100_000)
