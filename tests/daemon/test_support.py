"""``blixard support`` on real daemons that hold secrets and lose their quorum."""

from __future__ import annotations

import asyncio
import base64
import io
import json
import tarfile
import tomllib
from pathlib import Path

import pytest
from pyrage import x25519

from blixard import __version__
from blixard.client.aio import AsyncClient
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError
from blixard.model.governing import Amounts
from blixard.model.notification import NotificationTargetSpec, TargetType
from blixard.model.replicated.bmc import BmcSettings
from blixard.model.vm import Power, VmSpec
from tests.support.clusters.daemons import Cluster
from tests.support.programs.command import run_command
from tests.support.programs.daemon import DaemonProcess, scratch_directory

pytestmark = [pytest.mark.programs, pytest.mark.slow]

PLANTED = "planted-secret"
"""A part of every secret that the test chooses."""
USER_DATA = f"#cloud-config\npassword: {PLANTED}-in-user-data\n"


def save_archive(path: Path, **environment: str) -> dict[str, str]:
    """Run the command, and return the archive's texts by their paths below the top directory."""
    result = run_command("support", str(path), **environment)
    assert result.returncode == 0, result
    assert path.stat().st_mode & 0o777 == 0o600
    return unpack(path.read_bytes())


async def export_archive(node: DaemonProcess, token: str) -> dict[str, str]:
    """Return the texts of the archive that the daemon packs."""
    async with AsyncClient(node.https_endpoint, token=token, ca_file=node.ca_file) as client:
        return unpack(b"".join([part.data async for part in client.support_archive()]))


def unpack(content: bytes) -> dict[str, str]:
    with tarfile.open(fileobj=io.BytesIO(content)) as tar:
        return {
            entry.name.partition("/")[2]: file.read().decode()
            for entry in tar
            if (file := tar.extractfile(entry))
        }


def prelude_with_journal(root: Path) -> str:
    """Return a prelude with which the daemons' journalctl prints the file ``journal``."""
    (root / "journalctl").write_text(f"#!/bin/sh\ncat {root}/journal\n")
    (root / "journalctl").chmod(0o755)
    (root / "nft").symlink_to("journalctl")  # The real program needs root.
    return (
        "import os\n"
        f"os.environ['PATH'] = '{root}:' + os.environ['PATH']\n"
        f"os.environ['PROXY_PASSWORD'] = '{PLANTED}-in-environment'\n"
    )


async def plant_through_api(client: AsyncClient, root: Path, own_address: str) -> None:
    (root / "disk.img").write_bytes(b"x" * 65536)
    await client.upload_image(root / "disk.img", "tiny", "1")
    spec = VmSpec(name="web1", image="tiny", user_data=USER_DATA)
    await client.create_vm(spec, power=Power.RUNNING)
    await client.set_quota("default", Amounts(vms=1))
    with pytest.raises(BlixardError, match="quota vms"):
        await client.create_vm(VmSpec(name="web2", image="tiny"))
    with pytest.raises(BlixardError, match="user_data"):
        await client.create_vm(VmSpec(name="web3", image="tiny", user_data=USER_DATA * 50000))
    host, port = own_address.split(":")
    bmc = BmcSettings(
        address=host, port=int(port), username="u", system_uri="/redfish/v1/Systems/1"
    )
    await client.set_node_bmc("n2", bmc, password=f"{PLANTED}-bmc")
    await client.set_notification_target(
        NotificationTargetSpec(name="hook", type=TargetType.WEBHOOK),
        url=f"https://{own_address}/{PLANTED}",
        headers={"X-Key": PLANTED},
    )
    with pytest.raises(BlixardError, match="test message"):
        await client.send_test_notification("hook")
    url = f"https://user:{PLANTED}@{own_address}/disk.img?signature={PLANTED}"
    with pytest.raises(BlixardError):
        _ = [progress async for progress in client.fetch_image(url, "other", "1")]


def plant_in_journal(root: Path, tokens: list[str]) -> list[str]:
    """Log secrets as a careless program would. Return texts by which to recognize all secrets."""
    keys = [path.read_bytes() for path in root.glob("n?/data/pki/*.key")]
    pem_keys = [key.decode() for key in keys if b"PRIVATE KEY" in key]
    assert pem_keys
    tokens = [*tokens, (root / "n2.token").read_text(), (root / "backup.key").read_text()]
    lines = [*tokens, *pem_keys, f"GET https://me:{PLANTED}@host/?key={PLANTED}", "the last line"]
    (root / "journal").write_text("\n".join(lines))
    return [
        PLANTED,
        *(token[-20:] for token in tokens),
        *(key.splitlines()[1] for key in pem_keys),
        *(key.decode("latin-1").strip() for key in keys),
        *(key.hex() for key in keys),
        *(base64.b64encode(data).decode() for data in (*keys, USER_DATA.encode())),
    ]


def leaks(files: dict[str, str], secrets: list[str]) -> list[tuple[str, str]]:
    return [(name, secret) for name, text in files.items() for secret in secrets if secret in text]


async def test_archive_describes_the_reachable_nodes_without_secrets(tmp_path: Path) -> None:
    with scratch_directory() as root:
        (root / "store").mkdir()
        (root / "backup.key").write_text(str(x25519.Identity.generate()))
        (root / "backup.key").chmod(0o600)
        settings = {
            "log.level": "debug",
            "node.labels": f"rack=a1,password={PLANTED}",
            "backup.stores": f"nas={root}/store",
            "backup.keys": f"nas={root}/backup.key",
        }
        cluster = Cluster(
            root,
            size=2,
            agents=1,
            settings=settings,
            member_settings={"a1": {"node.event_loop": "uvloop"}},
            prelude=prelude_with_journal(root),
        )
        async with cluster, AsyncClient(cluster.endpoint("n1")) as client:
            n1 = cluster.daemons["n1"]
            remote = {"BLIXARD_ENDPOINT": n1.https_endpoint, "BLIXARD_CA_FILE": n1.ca_file}
            admin = await client.create_token("admin", Role.ADMIN)
            operator = await client.create_token("operator", Role.OPERATOR)
            await plant_through_api(client, root, n1.ready["https"])
            secrets = plant_in_journal(root, [admin, operator])

            denied = await asyncio.to_thread(
                run_command, "support", str(tmp_path / "denied"), BLIXARD_TOKEN=operator, **remote
            )
            assert "requires role admin" in denied.stderr
            assert not list(tmp_path.iterdir())

            remote["BLIXARD_TOKEN"] = admin
            files = await asyncio.to_thread(save_archive, tmp_path / "all", **remote)
            assert not leaks(files, secrets)
            assert json.loads(files["summary.json"])["missing"] == {}
            for name in cluster.names:
                assert f"blixard {__version__}" in files[f"nodes/{name}/versions.txt"]
                assert tomllib.loads(files[f"nodes/{name}/settings.toml"])["node"]["name"] == name
                assert str(cluster.daemons[name].data_dir) in files[f"nodes/{name}/doctor.txt"]
                assert '"event": "ready"' in files[f"nodes/{name}/daemon.log"]
                assert files[f"nodes/{name}/journal-blixard.log"].endswith("the last line")
                assert "127.0.0.1/8" in files[f"nodes/{name}/addresses.txt"]
                assert "/proc proc" in files[f"nodes/{name}/mounts.txt"]
            assert "quota vms of tenant default" in files["nodes/n1/failed-requests.jsonl"]
            assert not leaks((await client.node_diagnostics()).files, secrets)
            events = client.audit_events(method="ProblemService/GetNodeDiagnostics")
            assert {(event.node, event.code) async for event in events} == {
                ("n1", "permission_denied"),
                *((name, "ok") for name in cluster.names),
            }

            await cluster.kill("n2")
            files = await asyncio.to_thread(save_archive, tmp_path / "no-quorum", **remote)
            assert not leaks(files, secrets)
            summary = json.loads(files["summary.json"])
            assert (summary["nodes"], list(summary["missing"])) == (["a1", "n1"], ["nodes/n2"])
            assert "no_quorum" in files["problems.json"]
            vm = json.loads(files["nodes/n1/records-vms.jsonl"])["value"]
            assert (vm["spec"]["name"], vm["sealed_user_data"]) == ("web1", "[redacted]")
            assert '"vms":1' in files["nodes/n1/records-quotas.jsonl"]

            exported = await export_archive(n1, admin)
            assert exported.keys() == files.keys()
            assert not leaks(exported, secrets)
            with pytest.raises(BlixardError, match="requires role admin"):
                await export_archive(n1, operator)


@pytest.mark.long
def test_archive_describes_the_host_if_its_daemon_is_down(tmp_path: Path) -> None:
    files = save_archive(tmp_path / "local", BLIXARD_ENDPOINT=f"unix://{tmp_path}/s")
    assert "nodes" in json.loads(files["summary.json"])["missing"]
    assert "FAIL  daemon" in files["local/doctor.txt"]
