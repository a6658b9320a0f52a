"""The steps of `catch_up_rows` that need real servers and programs."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import aclosing
from hashlib import sha256

from blixard.hypervisor.fake import content
from tests.daemon.recovery.catch_up_operator import Operator
from tests.support.clusters.operated import WAIT_SECONDS
from tests.support.clusters.redfish import PASSWORD, HostPower, RedfishEmulator, system_uuid
from tests.support.network.web_server import file, web_server
from tests.support.notifications import WebhookServer
from tests.support.storage.s3 import Bucket, s3_server
from tests.support.vm.file_systems import ext4
from tests.support.waiting import until


async def _newline() -> AsyncIterator[bytes]:
    yield b"\n"


class OperatorWithServers(Operator):
    """All servers listen on loopback."""

    async def open_sessions(self, name: str) -> None:
        assert [reply async for reply in self.client.exec_vm(name, ["true"])]
        for connect in (self.client.open_console, self.client.open_display):
            async with aclosing(connect(name, _newline())) as output:
                assert await anext(output)
        await self.client.create_sign_in_link()
        await self.client.node_diagnostics()

    async def cancel_transfer(self, name: str) -> None:
        """Cancel a transfer that waits for the image's only holder."""
        cluster = self.cluster
        line = f"image import {cluster.root}/other.img --name {name} --version 0"
        await cluster.run(line, node="node3")
        await cluster["node3"].stop()
        await self.client.prefetch_image(name, "0", ["node2"])
        await until(
            lambda: self.client.cancel_image_transfer(name, "0", node="node2"), seconds=WAIT_SECONDS
        )
        await cluster.bring_back("node3")

    async def import_on_node(self, name: str) -> None:
        """Import version 1 from a path, and version 2 from a URL."""
        host, path = self.cluster["node1"], self.cluster.root / "imports/disk.img"
        path.parent.mkdir()
        path.write_bytes(b"1" * 65536)
        host.settings["images.import_dirs"] = [str(path.parent)]
        host.settings["images.allow_addresses"] = ["127.0.0.1/32"]
        await host.restart()
        assert [step async for step in self.client.share_image(str(path), name, "1")]
        async with web_server(file(image := b"2" * 65536)) as server:
            options = f"--name {name} --version 2 --sha256 {sha256(image).hexdigest()}"
            await self.cluster.run(f"image import {server.url()} {options}")
        digest = self.cluster.state.images["tiny:1"].sha256
        await self.client.apply_image("tiny", "1", sha256=digest, metadata={"os": "none"})

    async def make_file_system(self, name: str) -> None:
        image = ext4(self.cluster.root, size_mib=1)
        content.write(self.cluster.files(name)[1], 0, image.read_bytes())

    async def add_bucket(self, name: str) -> None:
        endpoint = await asyncio.to_thread(self.cleanup.enter_context, s3_server("seaweedfs"))
        bucket = await asyncio.to_thread(Bucket, endpoint)
        path = bucket.write_file(self.cluster.root / "bucket.toml")
        for host in self.cluster.hosts.values():
            host.settings[f"backup.buckets.{name}"] = str(path)
            await host.restart()

    async def start_bmcs(self) -> None:
        power = HostPower(is_on=lambda: True, power_off=lambda: None)
        emulator = RedfishEmulator("127.0.0.1", dict.fromkeys(self.cluster.hosts, power))
        self._bmcs = self.cleanup.enter_context(emulator)

    async def set_bmc(self, node: str) -> None:
        self.cluster[node].settings["node.hardware_id"] = system_uuid(node)
        await self.cluster[node].restart()
        await self.client.set_node_bmc(node, self._bmcs.settings(node), password=PASSWORD)

    async def add_webhook(self, name: str) -> None:
        hook = self.cleanup.enter_context(WebhookServer())
        await self.client.set_notification_target(hook.spec(name), url=hook.url)
