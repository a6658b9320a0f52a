"""Each exception to a property, with its reason.

The tables map a reason to patterns of MODULE or MODULE.OPTION, in which ``*`` matches any text.
"""

from __future__ import annotations

from collections.abc import Mapping
from fnmatch import fnmatchcase

MODULES_NOT_RUN = {
    "needs a copy in progress": "vm_live_copy",
    "needs a lost host or disk": "vm_recover old_disk vm_recreate_disk",
    "needs data that the records do not account for": "unused_data pool_import",
    "needs a replaced drive": "pool_accept_empty",
    "needs an operation that stays in progress": "operation operation_wait",
    "needs a libvirt domain that Blixard does not manage": "vm_adopt",
    "the cluster adds and evicts replicas by itself": "image_replica",
    "only reads, and runs programs of the host": "support",
    "is internal to the role rolling_migration": "rolling_step",
}

NOT_VARIED = {
    "names the resource": "*.name quota.tenant image.version token.session",
    "is covered by the actions and the deletions": "*.state vm.clone_of vm.new_name",
    "says how a task works, and is not stored": "*.wait *.wait_* *.force *.data_lost *.purge_* "
    "*.on_image_change *.allow_unprotected *.first_boot_only offsite_copy.allow_unencrypted "
    "vm.stop_timeout vm.from_snapshot token.regenerate token.dest backup_schedule.node "
    "node.keep_other_cordon",
    "starts an operation whose result depends on the hosts": "cluster.raise_platform "
    "cluster.balance cluster.by_load cluster.moves",
    "describes the content, which cannot change": "image.*path image.url* image.checksum "
    "image.sha256 image.format",
    "needs hosts with devices, and prevents live migration": "vm.devices",
    "changes the owner of data, and no setting": "vm.backups_from",
    "moves data, which later follows its VM, and changes no setting": "volume.node",
    "needs a Ceph cluster": "pool.driver pool.ceph_*",
    "is valid only together with the format pagerduty": "notification_target.routing_key",
    "must reach only the port that the test has reserved": "bmc.agent bmc.address bmc.port "
    "notification_target.type notification_target.smtp_host notification_target.smtp_port "
    "notification_target.url",
}

FIELDS = {
    "vm.node": "home",
    "vm.new_tenant": "tenant",
    "cluster.placement.memory_overcommit": "placement.memory_per_mille",
    "cluster.placement.cpu_overcommit": "placement.cpus_per_mille",
    "cluster.placement.enforce": "placement.enforced",
    "image.pinned": "pins",
    "image.prefetched": "prefetch",
    "quota.backup_size": "backup_mib",
    "quota.image_size": "image_mib",
    "backup_schedule.all": "all_vms",
    "backup_schedule.drill.boot_timeout": "drill.timeout_seconds",
    "notification_target.public_headers": "headers",
}
"""The options that are stored under another name. A unit at the end of a name does not count."""

SIDE_EFFECTS = {
    "the login options generate the user-data": (
        "vm.user vm.ssh_keys vm.password vm.packages",
        "vm/*:user_data",
    ),
    "the task also names drill.every, which is required": (
        "backup_schedule.drill.*",
        "*:drill.every_seconds",
    ),
    "a VM migrates to its new home node": ("vm.node", "location/*"),
    "a VM's task creates its volumes": ("vm.disks", "volume/*"),
    "volumes follow their VM to another tenant": ("vm.new_tenant", "volume/*:tenant"),
    "a schedule selects VMs in one way": (
        "backup_schedule.vms backup_schedule.labels backup_schedule.all",
        "backup_schedule/*:vms backup_schedule/*:labels.* backup_schedule/*:all_vms",
    ),
    "a schedule has either an interval or times of day": (
        "backup_schedule.every backup_schedule.at",
        "backup_schedule/*:every_seconds backup_schedule/*:at backup_schedule/*:weekdays",
    ),
}
"""Reason -> the options, and the other keys of the snapshot that these options may change."""

SET_TOGETHER = {"replication has a number of copies and an interval, or neither": "vm.protect.*"}
"""These options may add or remove the other values of their dictionary, but not change them."""

REPLACING = {
    "the module is documented to replace all settings": "bmc.* notification_target.*",
    "the dictionary is documented to replace all its values": "vm.placement.* "
    "backup_schedule.drill.*",
}
"""These options may reset the values that the task omits, if a warning names each value."""

NO_COMMAND = {
    "a token cannot be changed, so the module replaces it": "token.*",
    "only `image import` has the flag, and needs the content": "image.tenant image.metadata",
    "a webhook accepts only the default, so `set-webhook` has no flag": "notification_target."
    "smtp_security",
    "only `vm create` has the flag, which applies to the first boot": "vm.hostname "
    "vm.network_config vm.dns_servers vm.dhcp_identifier",
}
"""The changes that no command makes."""

OTHER_COMMAND = {
    "the option checks the owner, whereas the flag transfers the VM like new_tenant": "vm.tenant",
    "the module also migrates the VM, whereas --home only sets the home node": "vm.node",
}
"""The options whose flags have another meaning."""

COMMAND_ENFORCES = {
    "the command is documented to turn enforcement on with a limit": "cluster.*_overcommit "
    "cluster.placement.host_memory cluster.placement.free_disk"
}
"""The commands of these options also get the current value of --enforce."""

NOT_IDEMPOTENT = {"a program runs each time, unless creates or removes is set": "vm_exec"}

OTHER_DIFF = {"a new token's ID is random": "token.*"}
"""Check mode predicts the outcome of these tasks, but not their exact diffs."""

INFO_MEANS_OTHER = {
    "is the observed state, not the desired state": "*.state",
    "is the current node; the home node is in `home`": "vm.node",
}
"""The keys of an info module's result that are not the values of the options of the same name."""

NOT_EXPORTED = {
    "belongs to the hosts": "bmc/* member/*",
    "has a secret that a new cluster cannot reproduce": "token/*",
    "is data or history": "backup/* location/*",
}


def matches(patterns: str, name: str) -> bool:
    return any(fnmatchcase(name, pattern) for pattern in patterns.split())


def is_listed(table: Mapping[str, str], name: str) -> bool:
    return matches(" ".join(table.values()), name)
