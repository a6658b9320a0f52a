"""The generated user-data, and the DNS servers in a VM's seed."""

from __future__ import annotations

import pytest
import yaml

from blixard.model import requests as r
from blixard.model.errors import Code
from blixard.reconcile.vm.domain import _default_network_config
from tests.services.network.test_networks import refused
from tests.support.clusters.in_process_node import InProcessNode

BUILD = "VmService/BuildUserData"


async def test_user_data_has_only_the_hash_of_the_password(node: InProcessNode) -> None:
    request = r.BuildUserDataRequest(salt_source="web1", user="root", password="correct horse")
    text = (await node.call(BUILD, request)).user_data
    config = yaml.safe_load(text)
    assert (config["user"], config["disable_root"]) == ({"name": "root"}, False)
    assert config["password"].startswith("$6$") and "horse" not in text


@pytest.mark.parametrize("field", ["user", "password", "ssh_keys"])
async def test_an_invalid_value_names_its_field(node: InProcessNode, field: str) -> None:
    request = r.BuildUserDataRequest(salt_source="web1", **{field: "a\nruncmd: [id]"})
    await refused(node.call(BUILD, request), Code.INVALID_ARGUMENT, field)


async def test_dns_servers_replace_those_from_dhcp(node: InProcessNode) -> None:
    for wrong in (("dns.example.org",), ("fe80::1%eth0",), ("192.0.2.1",) * 4):
        creation = node.apply(image="tiny:1", dns_servers=wrong)
        await refused(creation, Code.INVALID_ARGUMENT, "spec.dns_servers")
    await node.apply(image="tiny:1", dns_servers=("192.0.2.53", "2001:db8::53"))
    spec = node.vm("web1").spec
    (device,) = yaml.safe_load(_default_network_config(spec))["ethernets"].values()
    assert device == {
        "match": {"macaddress": spec.nics[0].mac},
        "dhcp4": True,
        "dhcp4-overrides": {"use-dns": False},
        "nameservers": {"addresses": ["192.0.2.53", "2001:db8::53"]},
    }
