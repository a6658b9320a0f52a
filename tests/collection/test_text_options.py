"""Non-string YAML values in string options, as ansible-playbook passes them."""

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
PLAYBOOK = """\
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
    - blixard.core.vm: {name: web1, wait: false, user_data: {version: v1alpha1, machine: {}}}
    - blixard.core.vm: {name: web1, wait: false, user_data: {variant: fcos, version: 1.5.0}}
"""


@pytest.mark.parametrize("transport", ["controller", "target"])
def test_a_mapping_reaches_the_guest_as_yaml(
    api: ApiServer, play: Play, tmp_path: Path, transport: str
) -> None:
    api.script(APPLY, reply(applied(False, vm())))
    playbook = tmp_path / "book.yml"
    playbook.write_text(PLAYBOOK.replace("TRANSPORT", transport))
    done = play(playbook, BLIXARD_ENDPOINT=api.endpoint)
    assert done.returncode == 0, done.stdout + done.stderr
    assert "WARNING" not in done.stdout + done.stderr
    first, second, third, talos, butane = (request["spec"] for request in api.of(APPLY))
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
    assert talos["user_data"] == "machine: {}\nversion: v1alpha1\n"
    # The daemon accepts Butane only if the text equals what an earlier version has stored.
    assert butane["user_data"] == "#cloud-config\nvariant: fcos\nversion: 1.5.0\n"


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


def test_values_that_yaml_converted_cause_a_warning_but_are_accepted(
    api: ApiServer, play: Play, tmp_path: Path
) -> None:
    api.script("VmImageService/ApplyVmImage", reply(compared(seen=image())))
    api.script(APPLY, reply(applied(False, vm(), warnings=["user_data, line 3: a tab"])))
    api.script("TokenService/WhoAmI", reply({"kind": "token"}))
    playbook = tmp_path / "book.yml"
    playbook.write_text(NUMBERS.replace("SHA", "ab" * 32))
    done = play(playbook, BLIXARD_ENDPOINT=api.endpoint)
    assert done.returncode == 0, done.stdout + done.stderr
    output = " ".join((done.stdout + done.stderr).split())
    assert "version: the value was given as a number and converted to the string '13.1'" in output
    assert (
        "metadata.release: the value was given as a number and converted to the string '13.1'"
        in output
    )
    assert (
        "description: the value was given as a boolean and converted to the string 'True'" in output
    )
    assert "nics[0].mac: the value was given as a number" in output
    assert "user_data, line 3: a tab" in output, "the daemon's warnings are shown too"
    assert "token: the value was given as a number. Quote the value" in output
    assert "'1.5'" not in output
    assert "vcpus:" not in output and "memory:" not in output
    assert api.of("VmImageService/ApplyVmImage")[0]["version"] == "13.1", (
        "the converted value is still sent"
    )
    assert api.of(APPLY)[0]["spec"]["nics"][0]["mac"] == "52:54:00:12:34:56"
