"""A client with a token makes no call to a daemon that would ignore the token."""

from __future__ import annotations

import tempfile
from contextlib import aclosing
from pathlib import Path

import pytest

from blixard.client.address import Credentials, parse
from blixard.client.connect import open_wire
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.schema.methods import BY_KEY
from blixard.services.base.call import Call
from blixard.transport.http.server import HttpServer
from tests.support.transport.scripted_dispatcher import TOKEN, ScriptedDispatcher

WHO_AM_I, DELETE = BY_KEY["TokenService/WhoAmI"], BY_KEY["VmService/DeleteVm"]
VERIFY = BY_KEY["VmImageService/VerifyVmImage"]


async def test_calls_start_only_after_the_daemon_has_used_the_token() -> None:
    answers = ["unix", "unix", "denied"]

    async def who_am_i(call: Call) -> r.WhoAmIReply:
        if (kind := answers.pop(0)) == "denied":
            raise BlixardError(Code.PERMISSION_DENIED, "a policy forbids this")
        return r.WhoAmIReply(kind=kind, version="0.19.0")

    dispatcher = ScriptedDispatcher()
    dispatcher.on_unary(WHO_AM_I, who_am_i)
    server = HttpServer(dispatcher)
    with tempfile.TemporaryDirectory() as directory:  # A socket's path must be short.
        path = Path(directory, "api.sock")
        await server.listen_unix(path)
        wire = open_wire(parse(f"unix://{path}"), Credentials(token=TOKEN))
        try:
            with pytest.raises(BlixardError, match="would ignore the token"):
                await wire.unary(DELETE, r.DeleteVmRequest(name="db"))
            async with aclosing(wire.stream(VERIFY, r.VerifyVmImageRequest())) as items:
                with pytest.raises(BlixardError, match="would ignore the token"):
                    await anext(items)
            for _ in range(2):
                await wire.unary(DELETE, r.DeleteVmRequest(name="db"))
        finally:
            await wire.close()
            await server.close(0.5)
    assert [call.method for call in dispatcher.calls] == [*[WHO_AM_I] * 3, DELETE, DELETE]
    assert {call.principal.kind for call in dispatcher.calls} == {"token"}
