"""The node role derives a node's relay settings from the inventory."""

from __future__ import annotations

import json
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest

from tests.support.programs.ansible_variables import local_environment
from tests.support.programs.daemon import ROOT

NODE = ROOT / "ansible_collections/blixard/core/roles/node"
SAMPLE = ROOT / "inventories/nat.yml"
FILES = {
    "relay_token_file": "/etc/blixard/relay/token",
    "relay_ca_file": "/etc/blixard/relay/ca.pem",
}
MORE_HOSTS = {
    "others": {
        "hosts": {
            "by-name": {"ansible_host": "relay.example", "blixard_relay_port": 8443},
            "by-ipv6": {"ansible_host": "2001:db8::7", "blixard_relay_discovery_port": 0},
        }
    },
    "blixard": {
        "hosts": {
            "two-relays": {"blixard_relay_hosts": ["by-ipv6", "by-name"]},
            "outside": {
                "blixard_relay_hosts": [],
                "blixard_relay_urls": ["https://relay.example"],
                "blixard_relay_token": "the-token-of-the-relay",
            },
            "overridden": {
                "blixard_settings": {"transport": {"iroh": {"home_relay": "https://10.0.0.1"}}}
            },
            "no-relay": {"blixard_relay_urls": []},
        }
    },
}


def test_the_guide_shows_the_sample_inventory() -> None:
    _, start, rest = SAMPLE.read_text().partition("blixard_relay:\n")
    assert f"```yaml\n{start}{rest}```" in (ROOT / "docs/guides/nat.md").read_text()


@pytest.mark.programs
@pytest.mark.slow
def test_each_node_gets_the_settings_for_its_relays(tmp_path: Path) -> None:
    role = tmp_path / "roles" / "settings"
    (role / "tasks").mkdir(parents=True)
    for part in ("defaults", "vars", "templates"):
        (role / part).symlink_to(NODE / part)
    template = {"src": "blixard.toml.j2", "dest": f"{tmp_path}/{{{{ inventory_hostname }}}}.toml"}
    task = {"ansible.builtin.template": template, "delegate_to": "localhost"}
    (role / "tasks/main.yml").write_text(json.dumps([task]))
    play = {"hosts": "blixard:!node1:!node3", "gather_facts": False, "roles": ["settings"]}
    (tmp_path / "play.yml").write_text(json.dumps([play]))
    (tmp_path / "more.json").write_text(json.dumps(MORE_HOSTS))
    done = subprocess.run(
        [
            Path(sys.executable).with_name("ansible-playbook"),
            *("-i", SAMPLE, "-i", "more.json", "play.yml"),
        ],
        env=local_environment(tmp_path, ANSIBLE_PIPELINING="1"),
        cwd=tmp_path,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr

    settings = {file.stem: tomllib.loads(file.read_text()) for file in tmp_path.glob("*.toml")}
    assert settings.pop("no-relay") == {}
    usual = {"fallback_relays": [], "relay_discovery_port": 7842, **FILES}
    assert {name: found["transport"]["iroh"] for name, found in settings.items()} == {
        "node2": usual | {"home_relay": "https://203.0.113.7:443"},
        "overridden": usual | {"home_relay": "https://10.0.0.1"},
        "outside": usual | {"home_relay": "https://relay.example", "relay_ca_file": ""},
        "two-relays": {
            "home_relay": "https://[2001:db8::7]:443",
            "fallback_relays": ["https://relay.example:8443"],
            "relay_discovery_port": 0,
            **FILES,
        },
    }
