"""A site that gives every setting of every resource a value other than its default."""

from __future__ import annotations

import gzip
from pathlib import Path
from typing import Any

from blixard.hypervisor.ceph.connection import CephConnection
from tests.support.vm.archives import pack_tar
from tests.support.vm.ovf import ovf_text

SHOP = {"tenant": "shop"}
USER_DATA = "#cloud-config\npassword: correct-horse\n"
TEXTS = (
    "{{ 6 * 7 }}",
    "{{unclosed",
    "{% if x %} {# y #}",
    "#jinja2: z",
    "no",
    "0o17",
    "1e3",
    "12:30",
    "null",
    "",
    "a: b # c",
    "['it''s', \"\\t\"]",
    "Zürich\u2028🙂",
    "long " * 40 + "line",
)
"""Text that YAML, Jinja or ansible-lint could take for something else."""
POLICY = (
    '// {{ why }} \n\n\n\nforbid (principal,\taction == Action::"VmService/ResetVm", resource);'
)

WEB = {
    "state": "started",
    "node": "node3",
    "description": "Front end\n  of {{ shop }}",
    "labels": {"role": "web", "on": "x", **{str(at): text for at, text in enumerate(TEXTS)}},
    "image": "base:1.10",
    "vcpus": 2,
    "max_vcpus": 4,
    "memory": 64,
    "max_memory": 128,
    "disk": 3,
    "nics": [
        {
            "network": "nat",
            "forwards": [{"host_port": 28022, "guest_port": 22, "host_address": "127.0.0.9"}],
        },
        {"network": "backend", "mac": "52:54:00:12:34:56", "address": "10.20.0.10"},
    ],
    "hostname": "www.example.org",
    "user_data": USER_DATA,
    "network_config": "version: 2\nethernets: {}\n",
    "dns_servers": ["192.0.2.53"],
    "disks": [
        {"volume": "static", "size": 2, "read_only": True, "bus": "scsi"}
        | {"backup": False, "replicate": False, "rate_limit": 20, "iops_limit": 300}
    ],
    "autostart": "always",
    "autostart_order": 3,
    "autostart_delay": 30,
    "placement": {
        "apart": ["a"],
        "together": ["b"],
        "prefer_apart": ["c"],
        "prefer_together": ["d"],
        "node_labels": {"disk": "ssd"},
    },
    "protect": {"copies": 1, "every": "90s"},
    "quiesce_replicas": "auto",
    "quiesce_backups": "never",
    "ha": "restart",
    "max_loss": "10m",
    "on_crash": "restart",
    "image_streaming": "disabled",
    "disk_rate_limit": 100,
    "disk_iops_limit": 2000,
    "network_rate_limit": 50,
    "security_groups": ["web"],
    "deletion_protection": True,
    "smbios_uuid": "6f1c2a9e-3b7d-4c58-9a10-5e2f8d4b7c31",
    "smbios_serial": "0042",
    "cloud_init_seed": "auto",
    "dhcp_identifier": "mac",
    "allow_duplicate_addresses": True,
    "cpu_weight": 50,
    "cpu_limit": 0.5,
    "isolation": "none",
    "allow_host_loopback": True,
    "cpu_model": "fake",
    "hardware_revision": 0,
    "video": "none",
}
DRILL = {"every": "7d", "console_text": "login:", "command": ["id", "-u"], "boot_timeout": "10m"}
WINDOWS = {
    "os": "windows-11",
    "vcpus": 1,  # The usual default, but not the default for Windows.
    "memory": 1024,
    "disk": 2,
    "cdrom": "disc:1",
    "drivers": "disc:1",
    "boot_order": ["cdrom", "disk"],
    "secure_boot_2023": True,
    "pool": "fast",
    "disks": [{"volume": "logs", "size": 1}],
}


def write_sources(root: Path) -> dict[str, str]:
    """Write the files of the images, and return the values of the playbook's variables."""
    (root / "base.gz").write_bytes(gzip.compress(bytes(2**20)))
    (root / "disc").write_bytes(b"\1" * 4096)
    disk = b"imported".ljust(2**20)
    (root / "old.ova").write_bytes(pack_tar(("old.ovf", ovf_text("").encode()), ("d1.img", disk)))
    return {
        "image_base_1_10_path": str(root / "base.gz"),
        "image_disc_1_path": str(root / "disc"),
        "vm_web_1_user_data": USER_DATA,
        "vm_installed_cdrom": "disc:1",
    }


def tasks(root: Path, rbd_pool: CephConnection) -> list[tuple[str, dict[str, Any]]]:
    """Return the modules and options that build the site."""
    placement = {
        "strategy": "spread",
        "memory_overcommit": 1.005,
        "cpu_overcommit": 8,
        "host_memory": "0",
        "free_disk": 0.7,
        "enforce": False,
        "balance_mode": "recommend",
        "balance_threshold": 70,
        "balance_moves_per_hour": 9,
    }
    images = {"replicas": 2, "predict": False, "unused_days": 9, "versions": 3, "streaming": True}
    base = {"name": "base", "version": "1.10", "tenant": "shared", "metadata": {"note": TEXTS[0]}}
    replicas = {"replicas": 3, "pinned": ["all"], "prefetched": ["disk=ssd"]}
    rules = {
        "description": TEXTS[1],
        "allowed_addresses": ["10.20.0.100"],
        "ingress": [
            {"protocol": "tcp", "ports": "443", "address": "::/0", "description": TEXTS[0]},
            {"protocol": "253", "group": "workers"},
            {"label": "role=web"},
        ],
        "egress": [{"protocol": "any"}],
    }
    nightly = {
        "labels": {"role": "web"},
        "at": ["14:30"],
        "weekdays": ["sun"],
        "time_zone": "Europe/Berlin",
        "keep": {"last": 1, "daily": 2, "weekly": 3, "monthly": 4, "yearly": 5},
    }
    limits = {"vms": 1, "vcpus": 1, "memory": "1.5GiB", "disk": 1025, "images": 5, "backups": 6}
    limits |= {"image_size": "1GiB", "saved_memory": "2GiB", "devices": 3, "dedicated_cpus": 2}
    per_vm = {"cpu_weight": 200, "cpu_limit": 1.5, "disk_rate_limit": 100}
    per_vm |= {"disk_iops_limit": 2000, "network_rate_limit": 50}
    limits |= {f"{bound}_{name}": per_vm[name] for name in per_vm for bound in ("default", "max")}
    paused, directory = {"paused": True}, {"plain_directory": True}
    installed = {"name": "installed", "disk": 1, "memory": 64, "nics": [], "graphics": "none"}
    static = {"network": "lan", "static_addresses": ["192.0.2.9/24"], "gateways": ["192.0.2.1"]}
    on_trunk = {"nics": [static], "allow_duplicate_addresses": True}
    ceph = {
        "ceph_monitors": list(rbd_pool.monitors),
        "ceph_pool": rbd_pool.pool,
        "ceph_user": rbd_pool.user,
        "ceph_key": rbd_pool.key,
    }
    return [
        ("cluster", {"placement": placement, "images": images}),
        ("vm_retention", {"keep": "7d"}),
        ("pool", {"name": "fast", "path": str(root / "fast"), "nodes": ["node2"], **directory}),
        ("pool", {"name": "nfs", "path": str(root / "nfs"), "shared": True, **directory, **SHOP}),
        ("pool", {"name": "ceph", "driver": "rbd", "nodes": ["node3"], **ceph}),
        ("network", {"name": "backend", "subnet": "10.20.0.0/24", "mtu": 1400, **SHOP}),
        ("network", {"name": "backend", "gateway": True, "gateway_allow": ["10.1.0.0/16"]}),
        ("network", {"name": "backend", "gateway_deny": ["10.1.2.3"]}),
        ("network", {"name": "lan", "bridge": "br0", "vlan": 7, "trunk": "10", "nodes": ["node1"]}),
        ("security_group", {"name": "web", **rules, **SHOP}),
        ("security_group", {"name": "workers", "ingress": [{"group": "web"}], **SHOP}),
        ("device_class", {"name": "key", "bus": "usb", "ids": ["0529:0001"], "serials": ["A1"]}),
        ("device_class", {"name": "gpu", "ids": ["10de:2236"], "addresses": ["node1/01:00.0"]}),
        ("device_class", {"name": "gpu", "tenants": []}),
        ("image", {"path": str(root / "base.gz"), **base, **replicas}),
        ("image", {"name": "disc", "path": str(root / "disc"), "tenant": "shared"}),
        ("vm", {"name": "web-1", **WEB, **SHOP}),
        ("vm", {"name": "windows", **WINDOWS, **SHOP}),
        ("vm", {**installed, "cdrom": "disc:1", "devices": ["key"], "dedicated_cpus": True}),
        ("vm", {"name": "installed", "cdrom": ""}),
        ("vm", {"name": "server", "image": WEB["image"], "memory": 64, **on_trunk, **SHOP}),
        ("vm_import", {"name": "imported", "path": str(root / "old.ova")}),
        ("volume", {"name": "static", "deletion_protection": True}),
        ("volume", {"name": "logs", "pool": "default"}),
        ("volume", {"name": "spare", "size": 1, "pool": "nfs", **SHOP}),
        ("backup_schedule", {"name": "nightly", **nightly, **paused, **SHOP}),
        ("backup_schedule", {"name": "all", "all": True, "every": "6h", **paused}),
        ("backup_schedule", {"name": "drilled", **nightly, "drill": DRILL, **paused}),
        ("backup_schedule", {"name": "named", "vms": ["windows"], "every": "1d", **paused}),
        # The tenant already exceeds these two quotas.
        ("pool", {"name": "fast", "quotas": {"shop": 1, "*": 0}}),
        ("quota", {**limits, "backup_size": "1TiB", **SHOP}),
        ("quota", {"tenant": "unlimited", "vms": 0}),
        ("quota", {"tenant": "*", "vcpus": 4}),
        ("policy", {"name": "no-reset", "text": POLICY}),
    ]
