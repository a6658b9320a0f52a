"""Imports aiohttp without the time that it spends on what the command never uses."""

from __future__ import annotations

import importlib
import os
import sys

_FILE = "SSL_CERT_FILE"


def aiohttp() -> None:
    """Its import reads the host's CA certificates twice, which takes a fifth of a command's time.

    They are for calls that bring no TLS context, and each of ours brings one. Everybody else, and
    every program that is started later, finds the certificates as ever.
    """
    if "aiohttp" in sys.modules:
        return
    before = os.environ.get(_FILE)
    os.environ[_FILE] = os.devnull
    try:
        importlib.import_module("aiohttp")
    finally:
        if before is None:
            del os.environ[_FILE]
        else:
            os.environ[_FILE] = before
