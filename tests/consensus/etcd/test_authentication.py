"""An etcd that requires client certificates, or a user and password."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from pathlib import Path

import pytest

from blixard.consensus.etcd.client_config import ClientConfig
from blixard.model.errors import BlixardError, Code
from tests.consensus.etcd.harness import make, running
from tests.support.clusters.etcd import Etcd, etcd
from tests.support.security.certificates import certificates


async def start_error(directory: Path, access: ClientConfig) -> BlixardError:
    node = make(directory, "refused", access, start_seconds=0.5)
    with pytest.raises(BlixardError) as caught:
        await node.engine.start()
    return caught.value


async def test_mutual_tls(tmp_path: Path) -> None:
    pems, other = certificates(), certificates("Another CA")
    for name, pem in (
        ("ca", pems.ca), ("cert", pems.server), ("key", pems.key),
        ("other-ca", other.ca), ("other-cert", other.server), ("other-key", other.key),
    ):  # fmt: skip
        (tmp_path / name).write_bytes(pem)
    ca, cert, key = (tmp_path / name for name in ("ca", "cert", "key"))
    flags = (
        *("--trusted-ca-file", str(ca), "--cert-file", str(cert), "--key-file", str(key)),
        "--client-cert-auth",
    )
    with etcd(tmp_path, flags=flags, scheme="https") as server:
        access = ClientConfig(endpoints=server.endpoints, ca_file=ca, cert_file=cert, key_file=key)
        node = make(tmp_path, "a", access)
        async with running(node):
            assert await node.engine.propose(b"sealed") == (1, b"sealed")
        for wrong in (
            ClientConfig(endpoints=server.endpoints, ca_file=ca),
            ClientConfig(
                endpoints=server.endpoints,
                ca_file=ca,
                cert_file=tmp_path / "other-cert",
                key_file=tmp_path / "other-key",
            ),
            ClientConfig(
                endpoints=server.endpoints,
                ca_file=tmp_path / "other-ca",
                cert_file=cert,
                key_file=key,
            ),
        ):
            assert (await start_error(tmp_path, wrong)).code is Code.UNAVAILABLE
        missing = ClientConfig(endpoints=server.endpoints, ca_file=tmp_path / "missing")
        error = await start_error(tmp_path, missing)
        assert error.code is Code.FAILED_PRECONDITION
        assert "missing" in str(error)


@pytest.fixture
def secured_etcd(tmp_path: Path) -> Iterator[Etcd]:
    """An etcd in which the user blixard can access only the prefix that `make` uses."""
    prefix = f"/test/{tmp_path}/"
    with etcd(tmp_path) as server:
        for arguments in (
            ("user", "add", "root:secret"),
            ("user", "grant-role", "root", "root"),
            ("role", "add", "blixard"),
            ("role", "grant-permission", "blixard", "--prefix=true", "readwrite", prefix),
            ("user", "add", "blixard:open sesame"),
            ("user", "grant-role", "blixard", "blixard"),
            ("user", "add", "nobody:open sesame"),
            ("auth", "enable"),
        ):  # fmt: skip
            server.ctl(*arguments)
        yield server


async def test_user_with_access_to_the_prefix_is_sufficient(
    secured_etcd: Etcd, tmp_path: Path
) -> None:
    password = tmp_path / "password"
    password.write_text("open sesame\n")
    access = ClientConfig(endpoints=secured_etcd.endpoints, user="blixard", password_file=password)
    nodes = [make(tmp_path, name, access) for name in ("a", "b")]
    async with running(*nodes):
        assert await nodes[0].engine.propose(b"one") == (1, b"one")
        assert await nodes[1].engine.propose(b"two") == (2, b"two")
        await nodes[1].engine.snapshot()
        # A restart invalidates etcd's tokens, so each node must authenticate again.
        secured_etcd.kill()
        secured_etcd.start()
        assert await nodes[1].engine.propose(b"three") == (3, b"three")
        # Any change to the users also invalidates older tokens.
        await asyncio.to_thread(secured_etcd.ctl, "user", "add", "more:more", user="root:secret")
        assert await nodes[0].engine.propose(b"four") == (4, b"four")


@pytest.mark.parametrize(
    ("user", "password", "reason"),
    [
        ("", "", "user name is empty"),
        ("blixard", "wrong", "authentication failed"),
        ("nobody", "open sesame", "permission denied"),
    ],
)
async def test_authentication_errors_give_the_reason(
    secured_etcd: Etcd, tmp_path: Path, user: str, password: str, reason: str
) -> None:
    file = tmp_path / "password"
    file.write_text(password)
    access = ClientConfig(
        endpoints=secured_etcd.endpoints, user=user, password_file=file if user else None
    )
    error = await start_error(tmp_path, access)
    assert error.code is Code.FAILED_PRECONDITION
    assert reason in str(error)
    assert "wrong" not in str(error)
