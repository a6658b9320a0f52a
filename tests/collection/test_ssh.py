"""The collection reaches a Unix socket through the ssh command and a real sshd."""

from __future__ import annotations

from pathlib import Path

import pytest

from ansible_collections.blixard.core.plugins.module_utils._client import Client
from ansible_collections.blixard.core.plugins.module_utils._errors import ApiError
from ansible_collections.blixard.core.tests.unit.api_server import ApiServer, hang_up, reply
from tests.collection.conftest import Play
from tests.support.ssh.ssh_home import SshHome, home, start_sshd

__all__ = ["home", "start_sshd"]

LIST, UPLOAD = "VmService/ListVms", "VmImageService/UploadVmImage"


@pytest.fixture
def ssh_endpoint(api: ApiServer) -> str:
    return "ssh://node1" + api.endpoint.removeprefix("unix://")


def test_calls_share_a_connection_and_a_lost_reply_is_retried(
    home: SshHome, api: ApiServer, ssh_endpoint: str
) -> None:
    client = Client([ssh_endpoint], token="blx_x")
    api.script("TokenService/WhoAmI", reply({"kind": "token"}))
    api.script(LIST, reply({"vms": []}), reply({"vms": []}), hang_up, reply({"vms": [1]}))
    assert client.call(LIST, {}) == {"vms": []}
    assert client.call(LIST, {}) == {"vms": []}
    assert api.connections == 1
    assert client.call(LIST, {}) == {"vms": [1]}
    assert {request.headers["Authorization"] for request in api.requests} == {"Bearer blx_x"}
    client.close()


def test_upload_works_over_ssh(
    home: SshHome, api: ApiServer, ssh_endpoint: str, tmp_path: Path
) -> None:
    content = bytes(range(256)) * 20_000
    (tmp_path / "disk").write_bytes(content)
    api.script(UPLOAD, reply({"changed": True}, close=True))
    client = Client([ssh_endpoint])
    assert client.upload(UPLOAD, {}, str(tmp_path / "disk"), len(content)) == {"changed": True}
    assert api.requests[0].body == content
    client.close()


@pytest.mark.parametrize(
    ("setting", "code", "words"),
    [
        ("Port 1", "unavailable", "Connection refused"),
        ("UserKnownHostsFile /dev/null", "unauthenticated", "verification failed"),
        ("IdentityFile /nowhere", "unauthenticated", "Permission denied"),
    ],
)
def test_ssh_failures_report_their_cause(
    home: SshHome, ssh_endpoint: str, setting: str, code: str, words: str
) -> None:
    config, name = home.path / "config", setting.partition(" ")[0]
    kept = [line for line in config.read_text().splitlines() if not line.startswith(name)]
    config.write_text("\n".join([*kept, setting]))
    with pytest.raises(ApiError, match=words) as caught:
        Client([ssh_endpoint], retries=0).call(LIST, {})
    assert (caught.value.code, caught.value.try_next_endpoint) == (code, True)


def test_missing_remote_socket_is_reported_as_unavailable(home: SshHome, tmp_path: Path) -> None:
    with pytest.raises(ApiError, match="is blixardd running on that host") as caught:
        Client([f"ssh://node1{tmp_path}/nothing"], retries=0).call(LIST, {})
    assert caught.value.code == "unavailable"


def test_playbook_falls_back_to_the_ssh_endpoint(
    home: SshHome, api: ApiServer, ssh_endpoint: str, play: Play
) -> None:
    api.script(LIST, reply({"vms": []}))
    done = play([{"blixard.core.blixard_vm_info": {"endpoint": f"grpc://other,{ssh_endpoint}"}}])
    assert done.returncode == 0, done.stdout
    assert len(api.of(LIST)) == 1
