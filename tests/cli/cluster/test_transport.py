"""``blixard transport``."""

from __future__ import annotations

import json

from blixard.model import requests as r
from blixard.model.transport import (
    CircuitState,
    PathKind,
    PeerPath,
    RelayConnection,
    ServiceGroup,
    TransportKind,
    TransportLink,
    TransportMode,
    TransportUse,
)
from tests.cli.conftest import Run
from tests.support.api_node import ApiNode

STATUS = r.TransportStatusReply(
    name="demo1",
    mode=TransportMode.DUAL,
    prefer_iroh_for=(ServiceGroup.MIGRATION, ServiceGroup.VM_IMAGES),
    fallback_to_grpc=True,
    links=(
        TransportLink(node="demo2", round_trip_us=812),
        TransportLink(
            node="demo2",
            transport=TransportKind.IROH,
            state=CircuitState.OPEN,
            error="cannot reach demo2:7002",
            retry_in_ms=3900,
        ),
    ),
    uses=(
        TransportUse(group=ServiceGroup.VM_IMAGES, calls=3, fallbacks=3, answer_us=2041),
        TransportUse(transport=TransportKind.IROH, group=ServiceGroup.VM_IMAGES, calls=2, errors=1),
    ),
)


async def test_transport_status_output(run: Run, cluster: ApiNode) -> None:
    cluster.answer("GetTransportStatus", STATUS)
    assert (await run("transport", "status")).out == (
        " member            demo1\n"
        " mode              dual\n"
        " iroh for          migration, vm_images\n"
        " raft              always_grpc\n"
        " fallback to grpc  yes\n"
        "\n"
        " TO     TRANSPORT  STATE                         ROUND TRIP  TROUBLE\n"
        " demo2  grpc       works                         0.8 ms      -\n"
        " demo2  iroh       failed, tried again in 3.9 s  -           cannot reach demo2:7002\n"
        "\n"
        " TRANSPORT  FOR        CALLS  AS FALLBACK  LOST  ANSWERED IN\n"
        " grpc       vm_images  3      3            0     2.0 ms\n"
        " iroh       vm_images  2      0            1     -\n"
    )


async def test_status_as_json_and_for_an_unknown_node(run: Run, cluster: ApiNode) -> None:
    cluster.answer("GetTransportStatus", STATUS)
    found = json.loads((await run("transport", "status", "demo1", "-o", "json")).out)
    assert (found["mode"], found["links"][1]["state"]) == ("dual", "open")
    cluster.restore("GetTransportStatus")
    unknown = await run("transport", "status", "demo9")
    assert (unknown.code, unknown.err.splitlines()[-1]) == (1, "hint: blixard cluster status")


async def test_status_shows_relays_and_paths(run: Run, cluster: ApiNode) -> None:
    url = "https://relay.example"
    status = r.TransportStatusReply(
        peer_id="ab" * 32,
        relays=(RelayConnection(url=url, configured=True, error="cannot connect"),),
        paths=(
            PeerPath(
                node="n2",
                path=PathKind.RELAY,
                address=url,
                tcp_unreachable=True,
                relay_sent_bytes=9,
            ),
            PeerPath(node="n3"),
        ),
    )
    cluster.answer("GetTransportStatus", status)
    lines = [" ".join(line.split()) for line in (await run("transport", "status")).out.splitlines()]
    assert f"peer id {status.peer_id}" in lines
    assert f"{url} this node not connected - - cannot connect" in lines
    assert lines[-2:] == [f"n2 relay {url} - no - 9 B / 0 B", "n3 none - - - - -"]
