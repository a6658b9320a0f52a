"""Both formats of Ceph's blocklist. The replies are made up, because Debian has only the older."""

from __future__ import annotations

import json

import pytest

from blixard.hypervisor.ceph import blocklist, commands
from blixard.hypervisor.ceph.commands import CephError
from blixard.hypervisor.ceph.connection import CephConnection

CONNECTION = CephConnection(pool_id="", monitors=(), pool="vms", user="vms", key="")
ENTRIES = json.dumps([{"addr": "192.0.2.1:0/7", "until": "2999-01-01T00:00:00.000000+0000"}])


@pytest.mark.parametrize(
    "reply", [f"{ENTRIES}[]", f'{{"blocklist": {ENTRIES}, "range_blocklist": []}}']
)
async def test_fencing_is_confirmed_only_for_a_listed_client(
    monkeypatch: pytest.MonkeyPatch, reply: str
) -> None:
    async def run(*arguments: object, **options: object) -> bytes:
        return reply.encode()

    for module in (commands, blocklist):
        monkeypatch.setattr(module, "run", run)
    await blocklist.fence(CONNECTION, ["192.0.2.1:0/7"])
    with pytest.raises(CephError, match="no lasting entry"):
        await blocklist.fence(CONNECTION, ["192.0.2.1:0/8"])
