"""An etcd that wants certificates, or a user and a password."""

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


async def refused(directory: Path, access: ClientConfig) -> BlixardError:
    node = make(directory, "refused", access, start_seconds=0.5)
    with pytest.raises(BlixardError) as caught:
        await node.engine.start()
    return caught.value


async def test_both_sides_show_certificates(tmp_path: Path) -> None:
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
            assert (await refused(tmp_path, wrong)).code is Code.UNAVAILABLE
        missing = ClientConfig(endpoints=server.endpoints, ca_file=tmp_path / "missing")
        error = await refused(tmp_path, missing)
        assert error.code is Code.FAILED_PRECONDITION
        assert "missing" in str(error)


@pytest.fixture
def guarded(tmp_path: Path) -> Iterator[Etcd]:
    """An etcd where the user blixard may use the prefix of `make` alone."""
    prefix = f"/test/{tmp_path}/"
    with etcd(tmp_path) as server:
        for words in (
            ("user", "add", "root:secret"),
            ("user", "grant-role", "root", "root"),
            ("role", "add", "blixard"),
            ("role", "grant-permission", "blixard", "--prefix=true", "readwrite", prefix),
            ("user", "add", "blixard:open sesame"),
            ("user", "grant-role", "blixard", "blixard"),
            ("user", "add", "nobody:open sesame"),
            ("auth", "enable"),
        ):  # fmt: skip
            server.ctl(*words)
        yield server


async def test_a_user_that_may_use_the_prefix_is_enough(guarded: Etcd, tmp_path: Path) -> None:
    password = tmp_path / "password"
    password.write_text("open sesame\n")
    access = ClientConfig(endpoints=guarded.endpoints, user="blixard", password_file=password)
    nodes = [make(tmp_path, name, access) for name in ("a", "b")]
    async with running(*nodes):
        assert await nodes[0].engine.propose(b"one") == (1, b"one")
        assert await nodes[1].engine.propose(b"two") == (2, b"two")
        await nodes[1].engine.snapshot()
        # Its tokens end with the process: everybody has to sign in again.
        guarded.kill()
        guarded.start()
        assert await nodes[1].engine.propose(b"three") == (3, b"three")
        # Any change of users makes older tokens void as well.
        await asyncio.to_thread(guarded.ctl, "user", "add", "more:more", user="root:secret")
        assert await nodes[0].engine.propose(b"four") == (4, b"four")


@pytest.mark.parametrize(
    ("user", "password", "reason"),
    [
        ("", "", "user name is empty"),
        ("blixard", "wrong", "authentication failed"),
        ("nobody", "open sesame", "permission denied"),
    ],
)
async def test_who_may_not_is_told_why(
    guarded: Etcd, tmp_path: Path, user: str, password: str, reason: str
) -> None:
    file = tmp_path / "password"
    file.write_text(password)
    access = ClientConfig(
        endpoints=guarded.endpoints, user=user, password_file=file if user else None
    )
    error = await refused(tmp_path, access)
    assert error.code is Code.FAILED_PRECONDITION
    assert reason in str(error)
    assert "wrong" not in str(error)
