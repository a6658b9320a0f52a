"""The fast import of aiohttp does not hide the host's CA certificates from other code."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

from tests.support.programs.daemon import ROOT
from tests.support.security.certificates import certificates

PROGRAM = """
import os, ssl
from blixard.cli.base import preload

def count(context):
    return context.cert_store_stats()["x509"]

preload.aiohttp()
from aiohttp.connector import _SSL_CONTEXT_VERIFIED as unused
print(count(unused), count(ssl.create_default_context()), os.environ["SSL_CERT_FILE"])
"""


def test_only_aiohttp_skips_loading_the_ca_certificates(tmp_path: Path) -> None:
    trusted = tmp_path / "trusted.pem"
    trusted.write_bytes(certificates().ca)
    done = subprocess.run(
        [sys.executable, "-c", PROGRAM],
        cwd=ROOT,
        env=os.environ | {"SSL_CERT_FILE": str(trusted)},
        capture_output=True,
        text=True,
        check=True,
    )
    assert done.stdout.split() == ["0", "1", str(trusted)]
