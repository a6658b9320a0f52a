"""RBD pools on an in-process node and a real Ceph: the API, the key, and Ceph's failures."""

from __future__ import annotations

import socket
from typing import Any

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from blixard.hypervisor.ceph.connection import CephConnection
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.pool import PoolSpec
from blixard.state import codec
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.storage.ceph import Ceph, rbd_pool_spec

pytestmark = pytest.mark.slow

OTHER_KEY = "AQAAAAAAAAAAABAAAAAAAAAAAAAAAAAAAAAAAA=="


async def put(node: InProcessNode, spec: PoolSpec, key: str = "", **fields: Any) -> r.PoolReply:
    request = r.SetPoolRequest(spec=spec, ceph_key=key or UNSET, **fields)
    reply: r.PoolReply = await node.call("PoolService/SetPool", request)
    return reply


async def test_a_pool_reports_its_capacity_and_stores_its_key_encrypted(
    empty: InProcessNode, ceph: Ceph, rbd_pool: CephConnection
) -> None:
    spec = rbd_pool_spec(rbd_pool)
    keyring = ceph("auth", "get", f"client.{rbd_pool.user}").replace("\n", "\r\n")
    as_typed = replace(
        spec,
        shared=False,
        ceph_user=f"client.{rbd_pool.user}",
        ceph_monitors=(f"v2:{ceph.monitor}/0",),
    )
    created = await put(empty, as_typed, keyring)
    await empty.until(lambda: bool(empty.state.pools["ceph"].verified))

    assert created.pool is not None
    assert created.pool.spec == spec
    assert empty.state.pools["ceph"].reports["n1"].free_mib > 1024
    assert rbd_pool.key not in created.after
    assert rbd_pool.key.encode() not in codec.encode(empty.state)
    stored = b"".join(path.read_bytes() for path in empty.root.rglob("*") if path.is_file())
    assert b"driver=rbd" in stored
    assert rbd_pool.key.encode() not in stored
    assert not (await put(empty, spec, rbd_pool.key + "\n")).changed
    assert not (await put(empty, spec)).changed


@pytest.mark.parametrize(
    ("changes", "key", "expected"),
    [
        ({}, OTHER_KEY, "Ceph rejects the user"),
        ({"ceph_pool": "missing"}, "", "Ceph has no pool missing"),
        ({"ceph_monitors": ("127.0.0.1:{closed}",)}, "", "no Ceph monitor answers at 127.0.0.1:"),
    ],
)
async def test_wrong_settings_are_refused_with_their_cause(
    empty: InProcessNode,
    rbd_pool: CephConnection,
    monkeypatch: pytest.MonkeyPatch,
    changes: dict[str, Any],
    key: str,
    expected: str,
) -> None:
    monkeypatch.setattr("blixard.hypervisor.ceph.probe.OPERATION_SECONDS", 2)
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        spec = replace(rbd_pool_spec(rbd_pool), **changes)
        monitors = (
            text.format(closed=closed.getsockname()[1]) for text in spec.ceph_monitors or ()
        )
        with pytest.raises(BlixardError, match=expected) as raised:
            await put(empty, replace(spec, ceph_monitors=tuple(monitors)), key or rbd_pool.key)
    assert raised.value.code is Code.FAILED_PRECONDITION
    assert not empty.state.pools


async def test_a_user_who_may_only_read_is_refused(
    empty: InProcessNode, ceph: Ceph, rbd_pool: CephConnection
) -> None:
    capabilities = ("mon", "profile rbd", "osd", f"profile rbd-read-only pool={rbd_pool.pool}")
    key = ceph("auth", "get-or-create-key", "client.reader", *capabilities)
    with pytest.raises(BlixardError, match=r"client\.reader may not use the pool"):
        await put(empty, replace(rbd_pool_spec(rbd_pool), ceph_user="reader"), key)
