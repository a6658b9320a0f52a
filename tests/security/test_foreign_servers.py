"""A CA from a plain ``openssl req -x509`` is accepted, also with the defaults of Python 3.13."""

from __future__ import annotations

import asyncio
import ssl
import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from ansible_collections.blixard.core.plugins.module_utils import _http
from blixard.client.address import Credentials, tls_context
from blixard.security.tls import foreign_server_context
from blixard.transport.relay import dial
from tests.support.network.web_server import file, web_server
from tests.support.programs.daemon import ROOT

pytestmark = pytest.mark.programs
KEY = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
SCRIPT = f"""
openssl req -x509 {KEY} -subj /CN=home -keyout ca.key -out ca.pem
openssl req -x509 {KEY} -subj /CN=server -keyout key.pem -out cert.pem -CA ca.pem -CAkey ca.key \\
    -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE
"""
CONTEXTS: dict[str, Callable[[Path], ssl.SSLContext]] = {
    "daemon": lambda ca: foreign_server_context(ca.read_text()),
    "relay": lambda ca: dial.tls_context(ca.read_bytes()),
    "client": lambda ca: tls_context(Credentials(ca_file=str(ca))),
    "collection": lambda ca: _http.tls_context(str(ca)),
}


async def test_home_made_ca_is_accepted(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    command = ["sh", "-ec", SCRIPT]
    await asyncio.to_thread(subprocess.run, command, cwd=tmp_path, check=True, capture_output=True)
    create, ca = ssl.create_default_context, tmp_path / "ca.pem"

    def create_strict(**options: Any) -> ssl.SSLContext:
        context = create(**options)
        context.verify_flags |= ssl.VERIFY_X509_STRICT
        return context

    monkeypatch.setattr(ssl, "create_default_context", create_strict)
    served = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    served.load_cert_chain(tmp_path / "cert.pem", tmp_path / "key.pem")
    async with web_server(file(b"x"), tls=served) as server:

        async def connect(context: ssl.SSLContext) -> None:
            _, writer = await asyncio.open_connection("127.0.0.1", server.port, ssl=context)
            writer.transport.abort()

        with pytest.raises(ssl.SSLCertVerificationError, match="key usage"):
            await connect(create_strict(cafile=str(ca)))
        with pytest.raises(ssl.SSLCertVerificationError, match="issuer"):
            await connect(foreign_server_context())
        for make_context in CONTEXTS.values():
            await connect(make_context(ca))


def test_no_other_module_uses_the_strict_defaults() -> None:
    sources = (ROOT / "blixard").rglob("*.py")
    users = {path for path in sources if "create_default_context" in path.read_text()}
    within_cluster = {"client/pinned.py", "transport/http/client.py"}
    names = {str(path.relative_to(ROOT / "blixard")) for path in users}
    assert names == {"security/tls.py", "client/address.py", *within_cluster}
