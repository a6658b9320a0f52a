"""Only messages that are costly to convert wait for the worker thread."""

from __future__ import annotations

from unittest.mock import patch

import pytest

from blixard.model import requests as r
from blixard.model.base import Value
from blixard.model.vm import Vm
from blixard.transport import large_messages


@pytest.mark.parametrize(
    ("reply", "is_costly"),
    [
        (r.ListVmsReply(vms=(Vm(),)), False),
        (r.ListVmsReply(vms=(Vm(),) * 200), True),
        (r.WaitVmReply(console_line="x" * large_messages.LARGE_BYTES), False),
    ],
)
async def test_reply_is_encoded_by_its_cost(reply: Value, is_costly: bool) -> None:
    with patch.object(large_messages, "compute", wraps=large_messages.compute) as compute:
        data = await large_messages.encode(reply)
    assert compute.called == is_costly
    assert await large_messages.decode(type(reply), data) == reply
