"""The QUIC listener starts according to the transport mode and accepts only cluster members."""

from __future__ import annotations

import aiohttp
import msgspec
import pytest

from blixard.client.blocking import Client
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.schema.methods import method
from tests.conftest import Daemons
from tests.support.programs.daemon import DaemonProcess
from tests.support.transport import quic

STATUS = method("ClusterService", "GetClusterStatus")
ALWAYS = {"https", "http_unix"}
GRPC = {"grpc", "grpc_unix"}


@pytest.mark.parametrize(
    ("mode", "listeners"), [("grpc", GRPC), ("iroh", {"quic"}), ("dual", {*GRPC, "quic"})]
)
def test_each_mode_starts_its_listeners(daemons: Daemons, mode: str, listeners: set[str]) -> None:
    daemon = daemons(settings={"transport.mode": mode})
    daemon.start()
    known = {"quic", *GRPC, *ALWAYS}
    assert known & set(daemon.ready) == ALWAYS | listeners
    assert (daemon.run_dir / "grpc.sock").exists() is ("grpc" in listeners)
    with Client(daemon.endpoint) as client:
        assert client.status().leader == daemon.name
    assert daemon.stop() == 0


def test_unknown_alpn_protocol_is_refused(daemons: Daemons) -> None:
    settings = {"transport.mode": "dual", "transport.iroh.alpn_protocols": "blixard/vms/1"}
    daemon = daemons(settings=settings)
    daemon.launch()
    assert daemon.wait() == 1
    assert "'blixard/vms/1' is not the ALPN protocol of a service" in daemon.log


@pytest.fixture(params=["asyncio", "uvloop"])
def dual(daemons: Daemons, request: pytest.FixtureRequest) -> DaemonProcess:
    if request.param == "uvloop":
        pytest.importorskip("uvloop")
    daemon = daemons(settings={"transport.mode": "dual", "node.event_loop": request.param})
    daemon.start()
    return daemon


async def test_member_can_call_over_quic(dual: DaemonProcess) -> None:
    async with quic.quic_client(dual) as client:
        reply = await client.unary(STATUS, r.GetClusterStatusRequest())
    assert isinstance(reply, r.GetClusterStatusReply)
    assert reply.leader == dual.name


async def test_non_member_is_refused_and_counted(dual: DaemonProcess) -> None:
    non_member = msgspec.structs.replace(quic.identity(dual), name="n9", number=9)
    async with quic.quic_client(dual, non_member) as client:
        with pytest.raises(BlixardError, match="is not a member of this cluster") as caught:
            await client.unary(STATUS, r.GetClusterStatusRequest())
    assert caught.value.code is Code.PERMISSION_DENIED
    connector = aiohttp.UnixConnector(f"{dual.run_dir}/api.sock")
    async with (
        aiohttp.ClientSession(connector=connector) as session,
        session.get("http://daemon/metrics") as page,
    ):
        assert 'blixard_peers_refused_total{reason="no_member"} 1.0' in await page.text()
