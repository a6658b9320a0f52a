"""haproxy and nginx, configured as docs/operations/proxies.md says, in front of a daemon."""

from __future__ import annotations

import asyncio
import json
import re
import socket
import subprocess
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import aclosing
from pathlib import Path

import pytest

from blixard.client import AsyncClient, Client
from blixard.model import requests as r
from blixard.model.errors import BlixardError
from blixard.model.vm import Power, VmSpec, WaitCondition
from blixard.schema.methods import BY_KEY
from tests.support.programs.daemon import ROOT, DaemonProcess
from tests.support.security.certificates import certificates
from tests.system.foreign.conftest import Run

pytestmark = pytest.mark.long

PAGE = (ROOT / "docs/operations/proxies.md").read_text()
IDLE_TIMEOUT_SECONDS = 3
"""Replaces the documented timeout of one hour, so that the test's streams can outlast it."""
NGINX = """
daemon off; master_process off; pid nginx.pid; error_log stderr;
events {{}}
http {{
    access_log access.log;
    client_body_temp_path temp; proxy_temp_path temp; fastcgi_temp_path temp;
    uwsgi_temp_path temp; scgi_temp_path temp;
    {}
}}
"""


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as probe:
        return probe.getsockname()[1]


def configuration(name: str, node: DaemonProcess, folder: Path, http: int, grpc: int) -> str:
    """Return the documented configuration with this test's addresses, files and idle timeout."""
    (text,) = re.findall(rf"^```{name}\n(.*?)^```$", PAGE, re.MULTILINE | re.DOTALL)
    for pattern, replacement in {
        r"node\d:8001": node.ready["https"],
        r"node\d:7001": node.ready["grpc"],
        r"(bind :|listen )443\b": rf"\g<1>127.0.0.1:{http}",
        r"(bind :|listen )7443\b": rf"\g<1>127.0.0.1:{grpc}",
        "bind :": "bind ",
        "/etc/blixard-proxy/ca.pem": node.ca_file,
        "/etc/blixard-proxy": str(folder),
        "blixard.example.com": "localhost",
        r"(timeout client|timeout server|read_timeout) 1h": rf"\1 {IDLE_TIMEOUT_SECONDS}s",
    }.items():
        text = re.sub(pattern, replacement, text)
    return NGINX.format(text) if name == "nginx" else text


@pytest.fixture(params=["haproxy", "nginx"])
def proxy(
    request: pytest.FixtureRequest,
    tools: dict[str, str],
    node: DaemonProcess,
    signed_in: dict[str, str],
    tmp_path: Path,
) -> Iterator[dict[str, str]]:
    """The proxy's addresses, by scheme. Its certificate is signed by site-ca.pem."""
    name, http, grpc = request.param, free_port(), free_port()
    (tmp_path / "site.pem").write_bytes(certificates().server + certificates().key)
    (tmp_path / "site-ca.pem").write_bytes(certificates().ca)
    file = tmp_path / "proxy.conf"
    file.write_text(configuration(name, node, tmp_path, http, grpc))
    flags = ["-db", "-f"] if name == "haproxy" else ["-p", tmp_path, "-e", "stderr", "-c"]
    environment = tools | {"BLIXARD_CHECK_TOKEN": signed_in["BLIXARD_TOKEN"]}
    with subprocess.Popen([name, *flags, file], env=environment) as process:
        try:
            while not is_listening(grpc):
                assert process.poll() is None
                time.sleep(0.05)  # poll, because neither proxy reports that it is listening
            yield {"https": f"https://127.0.0.1:{http}", "grpc": f"grpc://127.0.0.1:{grpc}"}
        finally:
            process.terminate()


def is_listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


async def late_typing() -> AsyncIterator[bytes]:
    await asyncio.sleep(IDLE_TIMEOUT_SECONDS * 1.5)
    yield b"echo still there\r"


async def test_every_kind_of_call_passes(
    proxy: dict[str, str], signed_in: dict[str, str], tmp_path: Path
) -> None:
    disk = tmp_path / "disk.raw"
    disk.write_bytes(b"boot" * 2**21)
    credentials = {"token": signed_in["BLIXARD_TOKEN"], "ca_file": str(tmp_path / "site-ca.pem")}
    for name, endpoint in proxy.items():
        async with AsyncClient(endpoint, members=False, **credentials) as client:
            await client.upload_image(disk, "base", name)
            await client.create_vm(VmSpec(name=name, image="base"), power=Power.RUNNING)
            await client.wait_vm(name, [WaitCondition.RUNNING])
            with pytest.raises(BlixardError, match="name: there is no VM nope"):
                await client.vm("nope")

            # Both streams are idle for longer than the proxy's timeout.
            request = r.ReadVmConsoleRequest(name=name, follow=True)
            log = client.stream(BY_KEY["VmService/ReadVmConsole"], request)
            session = client.open_console(name, late_typing())
            async with aclosing(log), aclosing(session):
                shown, logged = (await anext(log)).data, b""
                while b"\r\nstill there" not in shown:
                    shown += await anext(session)
                while b"\r\nstill there" not in logged:
                    logged += (await anext(log)).data


def test_the_audit_log_has_the_callers_own_address(
    proxy: dict[str, str], node: DaemonProcess, signed_in: dict[str, str], run: Run
) -> None:
    curl = 'curl -sS --cacert site-ca.pem --oauth2-bearer "$BLIXARD_TOKEN" --interface 127.0.0.9'
    forged_header = "-H 'X-Forwarded-For: 203.0.113.9'"
    create = f"{proxy['https']}/v1/VolumeService/CreateVolume"
    output = run(
        f"""{curl} {forged_header} {create} -d '{{"name": "a", "size_mib": 1}}'""", **signed_in
    )
    assert json.loads(output)["volume"]["name"] == "a"
    # Send gRPC by hand, because no gRPC client can choose its source address. The message creates a
    # volume b of 1 MiB.
    run(r"printf '\0\0\0\0\5\n\1b\20\1' > message")
    create = f"{proxy['grpc'].replace('grpc', 'https')}/blixard.v1.VolumeService/CreateVolume"
    grpc = "--http2 -H 'content-type: application/grpc' -H 'te: trailers' --data-binary @message"
    run(f"{curl} {forged_header} {grpc} {create} -o reply", **signed_in)
    with Client(node.endpoint) as client:
        events = list(client.audit_events(method="CreateVolume"))
    assert [(event.resource, event.address) for event in events] == [
        ("volume/a", "127.0.0.9"),
        ("volume/b", "127.0.0.9"),
    ]
