"""Generates the values of options from the modules' argument specs."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from ansible_collections.blixard.core.plugins.module_utils._documented_options import MODULES
from tests.support.security.certificates import certificates
from tests.support.ssh.public_keys import public_key

Options = dict[str, Any]
POLICY = 'forbid (principal, action == Action::"VmService/ResetVm", resource);'
SSH_RULE = {"protocol": "tcp", "ports": "22", "address": "10.0.0.0/8"}
_RULES = [[SSH_RULE, {"label": "role=web", "description": "peers"}], [{"group": "web"}], []]
_BY_TYPE: Mapping[str, Sequence[Any]] = {"bool": [True, False], "int": [1, 2, 3], "float": [1.5, 2]}

SAMPLES: Mapping[str, Sequence[Any]] = {
    "description reason console_text smbios_serial": ["one", "Zürich: no"],
    "labels metadata new_labels": [{"role": "db"}, {"role": "web", "tier": "1"}],
    "remove_labels drop_labels": [["role"]],
    "tenant new_tenant": ["shop", "lab"],
    "tenants": [["shop"], ["lab", "shop"]],
    "node": ["node1", "node2"],
    "nodes": [["node1", "node2"], ["node2"], []],
    "store": ["nas"],
    "pool": ["fast", "nfs", "default"],
    "every boot_timeout ttl": ["2h", "3h"],
    "max_loss": ["4h", "5h"],
    "size disk backup_size image_size saved_memory": ["4", "6MiB"],
    "memory host_memory": ["96", "128MiB"],
    "max_memory": ["256", "1GiB"],
    "disk_rate_limit network_rate_limit limit": ["100", "200"],
    "disk_iops_limit": [1000, 0],
    "cpu_weight default_cpu_weight default_disk_iops_limit": [50, 100],
    "default_disk_rate_limit default_network_rate_limit": ["100", "200"],
    "max_disk_rate_limit max_network_rate_limit": ["300", "400"],
    "max_cpu_weight max_cpu_limit max_disk_iops_limit": [100, 200],
    "image": ["base:1"],
    "cdrom drivers": ["disc:1", ""],
    "cpu_model": ["fake", ""],
    "hardware_revision": [0, 1],
    "smbios_uuid": ["6f1c2a9e-3b7d-4c58-9a10-5e2f8d4b7c31", ""],
    "boot_order": [["cdrom", "disk"], ["disk"], []],
    "hostname user username": ["anna", "ben"],
    "password": ["first-secret", "second-secret\n"],
    "ssh_keys": [[public_key(1)]],
    "packages": [["curl"]],
    "user_data": ["#cloud-config\ntimezone: UTC\n", ""],
    "network_config": ["version: 2\nethernets: {}\n"],
    "dns_servers": [["192.0.2.53"]],
    "device_class.ids": [["0529:0001", "0529:0003"], ["096e:0006"]],
    "device_class.addresses": [["node1/1-2"], []],
    "device_class.serials": [["A1"], []],
    "security_groups": [["web"], []],
    "nics": [
        [{"network": "nat"}, {"network": "backend"}],
        [{"network": "lan"}],
        [{"network": "nat"}],
    ],
    "disks": [
        [{"volume": "data"}],
        [{"volume": "docs", "size": "1", "read_only": True}],
        [{"volume": "tmp", "size": "1", "backup": False, "replicate": False, "iops_limit": 10}],
    ],
    "apart": [["a"], ["b"]],
    "together": [["c"]],
    "prefer_apart": [["d"], ["e"]],
    "prefer_together": [["f"]],
    "node_labels": [{"disk": "ssd"}, {"disk": "hdd"}],
    "copies": [0, 1, 2],
    "quota.vms quota.vcpus quota.devices": [0, 1, 9],
    "ingress egress": _RULES,
    "remove_ingress remove_egress": [[SSH_RULE]],
    "allowed_addresses remove_allowed_addresses": [["10.20.0.100"], ["10.20.1.0/24"]],
    "subnet": ["10.20.0.0/23", "10.30.0.0/24"],
    "mtu": [1300, 1400],
    "bridge": ["br0", "br1"],
    "gateway_allow gateway_deny": [["10.1.2.3"], ["10.2.0.0/16", "10.1.0.0/16"]],
    "trunk": ["10,20-22", ""],
    "pool.path": ["/SITE/spare"],
    "quotas": [{"shop": "1GiB"}, {"lab": "1", "*": "2GiB"}],
    "pinned": [["node1"], ["disk=ssd"]],
    "prefetched": [["disk=ssd"]],
    "backup_schedule.vms": [["db1", "db2"]],
    "at": [["02:30"], ["9pm", "11:00"]],
    "weekdays": [["sun"], ["mon-fri"]],
    "time_zone": ["Europe/Berlin", "UTC"],
    "last daily weekly monthly yearly": [0, 5, 9],
    "command": [["echo", "a b"], ["true"]],
    "offsite_copy.node": [""],
    "vm_retention.keep": ["7d", "36h"],
    "balance_threshold": [95, 100],
    "cpu_overcommit": [16, 32.5],
    "text": [POLICY, f"// Resets lose data.\n{POLICY}\n"],
    "sender": ["a@example.com", "b@example.com"],
    "recipients": ["b@example.com, c@example.com"],
    "headers": [{"Authorization": "Bearer other-secret"}],
    "public_headers": [{"X-Priority": 1}],
    "ca_certificate": [certificates().ca.decode()],
    "system_uri": ["/redfish/v1/Systems/2"],
}
"""Values of the options whose type does not say what is valid, by NAME or by MODULE.PATH."""
_SAMPLES = {name: values for names, values in SAMPLES.items() for name in names.split()}


def option_specs(module: str) -> dict[str, Options]:
    """Return a module's options. A dictionary's suboptions have paths such as ``keep.daily``."""

    def walk(specs: Mapping[str, Options], parent: str) -> Iterator[tuple[str, Options]]:
        for name, spec in specs.items():
            if spec["type"] == "dict" and "options" in spec:
                yield from walk(spec["options"], f"{parent}{name}.")
            else:
                yield parent + name, spec

    return dict(walk(MODULES[f"blixard_{module}"], ""))


def candidates(module: str, path: str) -> Sequence[Any]:
    """Return the values to try for an option; none if the option needs an entry in SAMPLES."""
    spec = option_specs(module)[path]
    choices = [[item] if spec["type"] == "list" else item for item in spec.get("choices", ())]
    samples = _SAMPLES.get(f"{module}.{path}") or _SAMPLES.get(path.rpartition(".")[2])
    return choices or samples or _BY_TYPE.get(spec["type"], ())


def nested(values: Mapping[str, Any]) -> Options:
    """Turn values by path into the options of a task."""
    options: Options = {}
    for path, value in values.items():
        *parents, name = path.split(".")
        target = options
        for parent in parents:
            target = target.setdefault(parent, {})
        target[name] = value
    return options
