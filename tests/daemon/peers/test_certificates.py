"""Node certificates over real TLS: reports match the listeners, and renewal interrupts no call."""

from __future__ import annotations

import asyncio
import shutil
import ssl
import subprocess
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes

from blixard.client.address import Credentials, parse
from blixard.client.aio import AsyncClient
from blixard.client.connect import open_wire
from blixard.model import requests as r
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code
from blixard.schema.methods import BY_KEY
from blixard.security.peer_id import ensure_peer_key, id_of
from tests.support.clusters.daemons import Cluster
from tests.support.clusters.seed_node import SeedNode, seed_node
from tests.support.programs.daemon import ROOT, scratch_directory
from tests.support.tasks import start_task

TIMEOUT_SECONDS = 120.0
PAGE = ROOT / "docs/operations/certificates.md"
TRANSPORTS = ("https", "grpc")


@pytest.fixture
async def first() -> AsyncIterator[SeedNode]:
    with scratch_directory() as root:
        async with seed_node(root) as created:
            yield created


async def served_fingerprint(address: str) -> str:
    """Return the fingerprint of the certificate that a TLS listener presents."""
    host, _, port = address.rpartition(":")
    pem = await asyncio.to_thread(ssl.get_server_certificate, (host, int(port)))
    return x509.load_pem_x509_certificate(pem.encode()).fingerprint(hashes.SHA256()).hex()


async def test_call_in_progress_continues_during_certificate_renewal(first: SeedNode) -> None:
    local = f"unix://{first.daemon.addresses['http_unix']}"
    ca_file = f"{first.daemon.settings.node.data_dir}/ca.pem"
    async with AsyncClient(local) as client, asyncio.timeout(TIMEOUT_SECONDS):
        token = await client.create_token("ci", Role.OPERATOR)
        before = await client.member_certificate()
        renewed, uploads = asyncio.Event(), []
        started = {transport: asyncio.Event() for transport in TRANSPORTS}

        async def paused_body(transport: str) -> AsyncIterator[bytes]:
            yield b"boot" * 1024
            started[transport].set()
            await renewed.wait()
            yield b"boot" * 1024

        async def upload(transport: str) -> r.ImageReply:
            endpoint = parse(f"{transport}://{first.address(transport)}")
            caller = open_wire(endpoint, Credentials(token=token, ca_file=ca_file, caller=""))
            try:
                reply = await caller.unary(
                    BY_KEY["VmImageService/UploadVmImage"],
                    r.UploadVmImageRequest(name=transport, version="1"),
                    body=paused_body(transport),
                )
            finally:
                await caller.close()
            assert isinstance(reply, r.ImageReply)
            return reply

        for transport in TRANSPORTS:
            assert await served_fingerprint(first.address(transport)) == before.certificate.sha256
            uploads.append(start_task(upload(transport)))
            await started[transport].wait()
        after = await client.renew_certificate("founder")
        assert await client.member_certificate() == after
        assert after.certificate.serial != before.certificate.serial
        assert (after.ca, after.id, after.has_ca_key) == (before.ca, before.id, True)
        for transport in TRANSPORTS:
            assert await served_fingerprint(first.address(transport)) == after.certificate.sha256
        renewed.set()
        for upload_ in uploads:
            reply = await upload_
            assert reply.image is not None
            assert reply.image.size_bytes == 8192


async def test_renewal_requires_an_admin_and_an_existing_member(first: SeedNode) -> None:
    ca_file = f"{first.daemon.settings.node.data_dir}/ca.pem"
    async with AsyncClient(f"unix://{first.daemon.addresses['http_unix']}") as client:
        token = await client.create_token("ci", Role.VIEWER)
        with pytest.raises(BlixardError, match="there is no member n9") as caught:
            await client.renew_certificate("n9")
        assert caught.value.code is Code.NOT_FOUND
        before = await client.member_certificate()
    endpoint = f"https://{first.address('https')}"
    async with AsyncClient(endpoint, token=token, ca_file=ca_file) as viewer:
        with pytest.raises(BlixardError, match=r"lacks the permission member\.write"):
            await viewer.renew_certificate()
        assert await viewer.member_certificate() == before


@pytest.mark.slow
async def test_certificates_are_managed_through_any_node_even_without_a_quorum() -> None:
    with scratch_directory() as root:
        async with (
            Cluster(root, size=2, agents=1) as cluster,
            AsyncClient(cluster.endpoint("n1")) as client1,
        ):
            before = {name: await client1.member_certificate(name) for name in cluster.names}
            keys = {name: found.has_ca_key for name, found in before.items()}
            assert keys == {"n1": True, "n2": True, "a1": False}
            assert len({found.ca.sha256 for found in before.values()}) == 1
            ids = {
                name: id_of(ensure_peer_key(daemon.data_dir / "pki"))
                for name, daemon in cluster.daemons.items()
            }
            assert {name: found.peer_id for name, found in before.items()} == ids
            for name in cluster.names:
                after = await client1.renew_certificate(name)
                assert (after.name, after.id) == (name, before[name].id)
                assert after.peer_id == ids[name]
                assert after.certificate.sha256 != before[name].certificate.sha256
                assert (
                    await served_fingerprint(cluster.daemons[name].ready["grpc"])
                    == after.certificate.sha256
                )
            await cluster.wait_converged()  # the nodes still reach each other

            await cluster.kill("n2")
            own = await client1.renew_certificate()
            assert await client1.member_certificate("n1") == own
            with pytest.raises(BlixardError) as caught:
                await client1.member_certificate("n2")
            assert caught.value.code is Code.UNAVAILABLE
            assert (await client1.member_certificate("a1")).name == "a1"


@pytest.mark.slow
async def test_documented_ca_replacement_works(tmp_path: Path) -> None:
    with scratch_directory() as root:
        async with Cluster(root, size=2, agents=1) as cluster:
            daemons = cluster.daemons
            async with AsyncClient(cluster.endpoint("n1")) as client1:
                before = await client1.member_certificate()
                await client1.create_certificate("awx", Role.VIEWER)
            script = PAGE.read_text().partition("```sh\n")[2].partition("```")[0]
            script = script.replace("/var/lib/blixard", str(daemons["n1"].data_dir))
            await asyncio.to_thread(
                subprocess.run, ["bash", "-euc", script], cwd=tmp_path, check=True
            )
            for daemon in daemons.values():
                assert await asyncio.to_thread(daemon.stop) == 0
                for name in ("ca.key", "ca.pem"):
                    shutil.copy(tmp_path / name, daemon.data_dir / "pki" / name)
                daemon.launch()
            for daemon in daemons.values():
                await asyncio.to_thread(daemon.wait_ready)
            (daemons["a1"].data_dir / "pki" / "ca.key").unlink()
            await cluster.wait_converged()

            async with AsyncClient(cluster.endpoint("n2")) as client2:
                token = await client2.create_token("ci", Role.VIEWER)
                await client2.create_certificate("renewed", Role.VIEWER)
                problems = str(await client2.problems())
                assert "certificate awx is invalid" in problems
                assert problems.count("its CA was replaced") == 1
                after = [await client2.renew_certificate(name) for name in cluster.names]
            assert [found.has_ca_key for found in after] == [True, True, False]
            (ca,) = {found.ca.sha256 for found in after}
            assert ca != before.ca.sha256
            for daemon in daemons.values():
                endpoint = daemon.https_endpoint
                async with AsyncClient(endpoint, token=token, ca_file=daemon.ca_file) as client:
                    assert (await client.status()).ca_sha256 == ca
            strict = ssl.create_default_context(cafile=daemons["n1"].ca_file)
            strict.verify_flags |= ssl.VERIFY_X509_STRICT  # the default in newer Python versions
            host, _, port = daemons["n1"].ready["https"].rpartition(":")
            _, writer = await asyncio.open_connection(host, int(port), ssl=strict)
            writer.close()
