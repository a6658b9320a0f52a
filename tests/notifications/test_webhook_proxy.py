"""Webhooks through an HTTP proxy."""

from __future__ import annotations

import ssl
from base64 import b64encode
from pathlib import Path

import pytest

from blixard.config.settings import Notifications, Settings
from blixard.daemon.notifications import webhook_proxy
from blixard.model.replicated.notifications import TargetSecrets
from blixard.notifications.errors import DeliveryError
from blixard.notifications.formats import WebhookRequest
from blixard.notifications.webhook import post_webhook
from tests.support.network.web_server import file, head, raw_response, web_server


async def post(url: str, settings: Notifications) -> None:
    request = WebhookRequest(content_type="text/plain", body=b"")
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    proxy = webhook_proxy(Settings(notifications=settings))
    await post_webhook(TargetSecrets(url=url), request, tls, proxy)


async def test_only_direct_hosts_bypass_the_proxy(tmp_path: Path) -> None:
    (tmp_path / "password").write_text("hunter2\n")
    async with web_server(file(b"")) as proxy, web_server(file(b"")) as internal:
        settings = Notifications(
            proxy=f"http://127.0.0.1:{proxy.port}",
            proxy_user="svc",
            proxy_password_file=str(tmp_path / "password"),
            direct_hosts=(internal.host,),
        )
        await post("http://chat.test/hook", settings)
        await post(internal.url(), settings)
    (proxied,), (direct,) = proxy.requests, internal.requests
    assert proxied.target == "http://chat.test/hook"
    assert proxied.headers["proxy-authorization"] == f"Basic {b64encode(b'svc:hunter2').decode()}"
    assert "proxy-authorization" not in direct.headers


async def test_a_refusal_names_the_proxy() -> None:
    refusal = raw_response(head("407 Proxy Authentication Required", "Content-Length: 0"))
    async with web_server(refusal) as proxy:
        settings = Notifications(proxy=f"http://127.0.0.1:{proxy.port}")
        with pytest.raises(DeliveryError, match=r"\(notifications.proxy\).* 407"):
            await post("https://chat.test/hook", settings)
