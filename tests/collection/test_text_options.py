"""What people write where a text belongs, as ansible-playbook hands it on."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
import yaml

from ansible_collections.blixard.core.tests.unit.api_server import ApiServer, reply
from ansible_collections.blixard.core.tests.unit.values import applied, compared, image, vm
from blixard.cloud_init import network, user_data
from tests.collection.conftest import Play

APPLY = "VmService/ApplyVm"
BOOK = """\
- hosts: all
  gather_facts: false
  vars:
    packages: {packages: [nginx], write_files: [{path: /etc/motd, content: "Grüße  aus Köln\\n"}]}
  tasks:
    - blixard.core.vm:
        name: web1
        wait: false
        transport: "TRANSPORT"
        user_data: "{{ packages | combine({'ssh_pwauth': false}) }}"
        network_config:
          version: 2
          ethernets: {lan: {match: {macaddress: "52:54:00:00:00:01"}, dhcp4: true}}
    - blixard.core.vm:
        name: web1
        wait: false
        transport: "TRANSPORT"
        user_data: {ssh_pwauth: false, write_files: "{{ packages.write_files }}", packages: [nginx]}
    - blixard.core.vm: {name: web1, wait: false, user_data: {ignition: {version: 3.4.0}}}
"""


@pytest.mark.parametrize("transport", ["controller", "target"])
def test_a_mapping_reaches_the_guest_as_yaml(
    api: ApiServer, play: Play, tmp_path: Path, transport: str
) -> None:
    api.script(APPLY, reply(applied(False, vm())))
    book = tmp_path / "book.yml"
    book.write_text(BOOK.replace("TRANSPORT", transport))
    done = play(book, BLIXARD_ENDPOINT=api.endpoint)
    assert done.returncode == 0, done.stdout + done.stderr
    assert "WARNING" not in done.stdout + done.stderr
    first, second, third = (request["spec"] for request in api.of(APPLY))
    assert first["user_data"].startswith("#cloud-config\n")
    assert user_data.problems(first["user_data"]) == ()
    assert yaml.safe_load(first["user_data"]) == {
        "packages": ["nginx"],
        "ssh_pwauth": False,
        "write_files": [{"path": "/etc/motd", "content": "Grüße  aus Köln\n"}],
    }
    assert second["user_data"] == first["user_data"], "equal mappings are no change"
    assert network.problems(first["network_config"]) == ()
    assert yaml.safe_load(first["network_config"])["ethernets"]["lan"]["dhcp4"] is True
    assert json.loads(third["user_data"]) == {"ignition": {"version": "3.4.0"}}


NUMBERS = """\
- hosts: all
  gather_facts: false
  tasks:
    - blixard.core.image: {name: debian, version: 13.10, sha256: "SHA", metadata: {release: 13.10}}
    - blixard.core.vm:
        name: web1
        wait: false
        vcpus: 2
        memory: 512
        description: yes
        nics: [{mac: 52:54:00:12:34:56}]
    - blixard.core.vm: {name: web1, wait: false, token: 1.50}
"""


def test_what_yaml_made_of_a_text_is_said_and_refused_nowhere(
    api: ApiServer, play: Play, tmp_path: Path
) -> None:
    api.script("VmImageService/ApplyVmImage", reply(compared(seen=image())))
    api.script(APPLY, reply(applied(False, vm(), warnings=["user_data, line 3: a tab"])))
    book = tmp_path / "book.yml"
    book.write_text(NUMBERS.replace("SHA", "ab" * 32))
    done = play(book, BLIXARD_ENDPOINT=api.endpoint)
    assert done.returncode == 0, done.stdout + done.stderr
    said = " ".join((done.stdout + done.stderr).split())
    assert "version: it was given as a number and understood as the text '13.1'" in said
    assert "metadata.release: it was given as a number and understood as the text '13.1'" in said
    assert "description: it was given as a yes or no and understood as the text 'True'" in said
    assert "nics[0].mac: it was given as a number" in said
    assert "user_data, line 3: a tab" in said, "and what the daemon warns of"
    assert "token: it was given as a number. Quote it" in said
    assert "'1.5'" not in said
    assert "vcpus:" not in said and "memory:" not in said
    assert api.of("VmImageService/ApplyVmImage")[0]["version"] == "13.1", "as before"
    assert api.of(APPLY)[0]["spec"]["nics"][0]["mac"] == "52:54:00:12:34:56"
