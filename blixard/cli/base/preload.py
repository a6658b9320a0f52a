"""Imports aiohttp faster, by skipping setup that the CLI does not need."""

from __future__ import annotations

import importlib
import os
import sys

_CERT_FILE_VARIABLE = "SSL_CERT_FILE"


def aiohttp() -> None:
    """Import aiohttp without loading the host's CA certificates.

    The import normally reads the certificates twice, which takes a fifth of a command's run time.
    Skipping them is safe: aiohttp uses them only for calls without a TLS context, and Blixard's
    client always passes a context. To skip them, SSL_CERT_FILE points to /dev/null during the
    import. The variable is restored afterwards, so other code and child processes still find the
    certificates.
    """
    if "aiohttp" in sys.modules:
        return
    previous = os.environ.get(_CERT_FILE_VARIABLE)
    os.environ[_CERT_FILE_VARIABLE] = os.devnull
    try:
        importlib.import_module("aiohttp")
    finally:
        if previous is None:
            del os.environ[_CERT_FILE_VARIABLE]
        else:
            os.environ[_CERT_FILE_VARIABLE] = previous
