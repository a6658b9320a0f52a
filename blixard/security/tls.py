"""Loads in-memory certificates and keys into Python's `ssl` contexts."""

from __future__ import annotations

import os
import ssl

from blixard import syscalls
from blixard.fileio.descriptors import closing_fd


def load_pems(context: ssl.SSLContext, chain: bytes, key: bytes) -> None:
    """Make `context` present a PEM certificate chain on future connections.

    :param chain: the certificates, leaf first.
    """
    # The ssl module reads keys only from files. A memfd keeps the key in private memory.
    with closing_fd(syscalls.memfd_create("blixard-key")) as file:
        os.write(file, key + chain)
        context.load_cert_chain(f"/proc/self/fd/{file}")
