"""Creates Python's `ssl` contexts for foreign servers, and loads in-memory keys into contexts."""

from __future__ import annotations

import os
import ssl

from blixard import syscalls
from blixard.fileio.descriptors import closing_fd


def foreign_server_context(ca_pem: str = "") -> ssl.SSLContext:
    """Return a client context for a server that the cluster's CA has not certified. Blocking.

    From version 3.13 on, Python refuses a CA without a key usage extension, such as one from a
    plain ``openssl req -x509``. curl, browsers and older versions of Python accept such a CA.

    :param ca_pem: the certificates that replace the system's CAs.
    """
    context = ssl.create_default_context(cadata=ca_pem or None)
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    return context


def load_pems(context: ssl.SSLContext, chain: bytes, key: bytes) -> None:
    """Make `context` present a PEM certificate chain on future connections.

    :param chain: the certificates, leaf first.
    """
    # The ssl module reads keys only from files. A memfd keeps the key in private memory.
    with closing_fd(syscalls.memfd_create("blixard-key")) as file:
        os.write(file, key + chain)
        context.load_cert_chain(f"/proc/self/fd/{file}")
