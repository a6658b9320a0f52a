"""The daemon's QUIC listener: there when the mode says so, and for members of the cluster."""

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
EVERYWHERE = {"https", "http_unix"}
GRPC = {"grpc", "grpc_unix"}


@pytest.mark.parametrize(
    ("mode", "more"), [("grpc", GRPC), ("iroh", {"quic"}), ("dual", {*GRPC, "quic"})]
)
def test_each_mode_starts_what_it_says(daemons: Daemons, mode: str, more: set[str]) -> None:
    daemon = daemons(settings={"transport.mode": mode})
    daemon.start()
    known = {"quic", *GRPC, *EVERYWHERE}
    assert known & set(daemon.ready) == EVERYWHERE | more
    assert (daemon.run_dir / "grpc.sock").exists() is ("grpc" in more)
    with Client(daemon.endpoint) as client:
        assert client.status().leader == daemon.name
    assert daemon.stop() == 0


def test_a_protocol_that_no_service_has_is_refused(daemons: Daemons) -> None:
    settings = {"transport.mode": "dual", "transport.iroh.alpn_protocols": "blixard/vms/1"}
    daemon = daemons(settings=settings)
    daemon.launch()
    assert daemon.wait() == 1
    assert "'blixard/vms/1' is the protocol of no service" in daemon.log


@pytest.fixture(params=["asyncio", "uvloop"])
def dual(daemons: Daemons, request: pytest.FixtureRequest) -> DaemonProcess:
    if request.param == "uvloop":
        pytest.importorskip("uvloop")
    daemon = daemons(settings={"transport.mode": "dual", "node.event_loop": request.param})
    daemon.start()
    return daemon


async def test_a_member_calls(dual: DaemonProcess) -> None:
    async with quic.quic_client(dual) as client:
        reply = await client.unary(STATUS, r.GetClusterStatusRequest())
    assert isinstance(reply, r.GetClusterStatusReply)
    assert reply.leader == dual.name


async def test_who_is_no_member_is_refused_and_counted(dual: DaemonProcess) -> None:
    stranger = msgspec.structs.replace(quic.identity(dual), name="n9", number=9)
    async with quic.quic_client(dual, stranger) as client:
        with pytest.raises(BlixardError, match="is no member of this cluster") as caught:
            await client.unary(STATUS, r.GetClusterStatusRequest())
    assert caught.value.code is Code.PERMISSION_DENIED
    connector = aiohttp.UnixConnector(f"{dual.run_dir}/api.sock")
    async with (
        aiohttp.ClientSession(connector=connector) as session,
        session.get("http://daemon/metrics") as page,
    ):
        assert 'blixard_peers_refused_total{reason="no_member"} 1.0' in await page.text()
