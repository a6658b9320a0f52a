"""Names the feature levels, for the rules that replay the logs of those levels.

Only `blixard.state` may import this module. A node serves no request in a state below
`OLDEST_SERVED_LEVEL`, so all other code can assume every feature that is listed here.
"""

from collections.abc import Mapping

MEMBERS_LEVEL = 3
"""Feature level from which the state records the members and the active feature level."""
TENANTS_LEVEL = 4
"""Feature level that adds tenants, quotas and policies."""
TOKEN_NAMES_LEVEL = 5
"""Feature level from which valid tokens must have unique names."""
PLACING_LEVEL = 5
"""Feature level from which the state records image placement and image usage per node."""
FORGETTING_LEVEL = 7
"""Feature level from which long-expired and long-revoked tokens are removed from the state."""
TELLING_LEVEL = 8
"""Feature level from which audit records have more detail.

The audit log records a resource's tenant, and whether the resource was created or deleted. It also
records the new values of tokens, policies and quotas.
"""
IMAGE_NAMES_LEVEL = 8
"""Feature level from which an image name that a VM uses cannot be reassigned to other content."""
TAKEN_LEVEL = 8
"""Feature level from which quotas count what a running guest uses, which can exceed its spec."""
USER_DATA_LEVEL = 8
"""Feature level from which the user-data of an existing VM can be replaced."""
DEFAULT_QUOTA_LEVEL = 8
"""Feature level that adds a default quota for tenants without their own."""
CLOCKS_LEVEL = 8
"""Feature level from which one member's wrong clock does not affect the others.

The stored results of requests expire by monotonic time instead of by wall-clock time. The state
also keeps a wall-clock time, taken from the commands' timestamps. From this level on, that time can
be set back after a wrong clock has moved it into the future.
"""
MENDING_LEVEL = 8
"""Feature level that restricts and audits reports of damaged image replicas.

Only a node that has an image replica can report it as damaged. The audit log records damage and
repair.
"""
QUIET_LEVEL = 8
"""Feature level from which error messages do not reveal other tenants' VM counts."""
TEAMS_LEVEL = 9
"""Feature level that adds delegated tokens and VM transfers between tenants.

A delegated token can access not only its tenants' resources, but also their tokens and audit
records. From this level on, the audit record of a changed token also names the token's tenants.
"""
ADDRESSES_LEVEL = 9
"""Feature level from which the cluster assigns the addresses on network `nat`."""
PLACEMENT_LEVEL = 10
"""Feature level that adds capacity limits, placement constraints, home nodes, cordon and drain."""
SOURCE_LEVEL = 11
"""Feature level from which an image's record identifies its source file."""
WITNESSES_LEVEL = 12
"""Feature level from which image manifests may use BLAKE3.

A manifest lists the hashes of an image's chunks. From this level on, an image's record also lists
the nodes that have confirmed that the manifest matches their copy of the image.
"""
INTEGRITY_LEVEL = 13
"""Feature level from which the state records damaged disks, replicas and backups.

From this level on, the leader also enforces deadlines on operations.
"""
REASONS_LEVEL = 14
"""Feature level from which a stored error has a `Reason`; see `blixard.state.legacy_messages`."""
SESSIONS_LEVEL = 16
"""Feature level that adds the browser sessions and sign-in links of the web UI."""
STREAMING_LEVEL = 17
"""Feature level that adds image streaming: a VM boots while its node still fetches the image.

The level adds the streaming settings of the cluster and of each VM, a flag in the VM's status, and
boot traces, which record the order in which a booting guest reads its image.
"""
DATA_PATH_LEVEL = 17
"""Feature level that adds live migration over native TLS, and records a migration's data path."""
ONTO_REPLICA_LEVEL = 17
"""Feature level from which a migration can reuse the VM's disk replica on the target node.

Only the changed blocks are sent. Afterwards, the disks on the source node serve as the replica.
"""
SNAPSHOT_MIGRATION_LEVEL = 18
"""Feature level that adds snapshots of UEFI and TPM guests, and live migration with snapshots."""
POOLS_LEVEL = 18
"""Feature level that adds storage pools."""
NODE_HEALTH_LEVEL = 19
"""Feature level from which nodes report their health, and VMs fail over from unhealthy nodes."""
POOL_FENCING_LEVEL = 19
"""Feature level from which nodes report whether a shared pool is safe for automatic failover."""
INSTALLATION_LEVEL = 19
"""Feature level from which ISO images are marked, and a VM can have no image and a boot order."""
SNAPSHOT_DISKS_LEVEL = 19
"""Feature level that adds disk-only snapshots, and new volumes and disk moves despite snapshots."""
LIVE_CHANGES_LEVEL = 19
"""Feature level from which nodes report the result of a change to a VM."""
POOL_REPLICAS_LEVEL = 19
"""Feature level from which a replica can be in a local pool."""
FAILOVER_CLEANUP_LEVEL = 19
"""Feature level from which a failover records detached volumes, and can finish a deletion."""
AUDIT_OWNERS_LEVEL = 19
"""Feature level from which audit records name the tenant of a network, a pool or an old disk."""
DRILLS_LEVEL = 20
"""Feature level from which the state stores restore drills and their results."""
OFFSITE_OPERATIONS_LEVEL = 21
"""Feature level from which each run is an operation, and a result can cover two runs."""
RETAINED_SNAPSHOTS_LEVEL = 21
"""From this level on, a deleted VM with volumes keeps the snapshots that include no volume."""
DEVICES_LEVEL = 21
"""From this feature level on, nodes report their devices, and VMs can ask for device classes."""
RETAINED_DAMAGE_LEVEL = 21
"""Feature level from which a deleted VM keeps all that is known about damage to its disks."""
BACKUP_COVERAGE_LEVEL = 21
"""Feature level from which the state stores each VM's latest backups, and when drills began."""
LOST_DISKS_LEVEL = 21
LIVE_COPY_LEVEL = 21
RESTORE_PAUSE_LEVEL = 21
"""Feature level from which the cluster can be paused after a state restore."""
OLD_DISK_RETURN_LEVEL = 21
"""Feature level from which a VM can return to an old disk."""
FIRMWARE_STATE_LEVEL = 22
ACTIVITIES_LEVEL = 22
"""Feature level from which the rules know that a live copy has partial disks and can be undone."""
OWNERSHIP_LEVEL = 22
"""Feature level of ApplyVm's selector, of transfers of backups, and of extra limits in quotas."""
CATCH_UP_LEVEL = 22
"""Feature level from which a restored state catches up with the data."""
DESCRIPTIONS_LEVEL = 22
"""Feature level from which all nodes keep descriptions up to date. Before it, none are written."""
REPORT_CAUSES_LEVEL = 22
"""Feature level from which reports on VMs and replicas give their cause in a field."""
SHARED_SPLIT_BRAIN_LEVEL = 22
"""Feature level from which a split brain stays listed although it has left no files."""
ROLLBACKS_LEVEL = 23
"""Feature level from which nodes write capture markers, and report rolled-back disks."""
REPLACEMENT_LEVEL = 23
"""Feature level from which a host can replace a member, and each join scans the host's storage."""
RELEASE_0_20_LEVEL = 24
"""The one level of the release after 0.19.0."""

FIELD_CHANGE_LEVELS: Mapping[str, int] = {
    "nics": 2,
    "user_data": 8,
    "autostart": 9,
    "autostart_order": 9,
    "autostart_delay_seconds": 9,
    "placement": 10,
    "os": 11,
    "disk_bus": 11,
    "nic_model": 11,
    "clock": 11,
    "tpm": 11,
    "secure_boot": 11,
    "hyperv": 11,
    "drivers": 11,
    "protect": 12,
    "quiesce_replicas": 13,
    "quiesce_backups": 13,
    "ha": 15,
    "max_loss_seconds": 15,
    "on_crash": 15,
    "image_streaming": 17,
    "disk_limit_mib_per_second": 18,
    "disk_limit_iops": 18,
    "network_limit_mbit_per_second": 18,
    "pool": 18,
    "security_groups": 18,
    "dns_servers": 19,
    "generation_id": 19,
    "smbios_uuid": 19,
    "smbios_serial": 19,
    "secure_boot_2023": 19,
    "deletion_protection": 19,
    "boot_order": 19,
    "cpu_model": 19,
    "hardware_revision": 20,
    "devices": 21,
    "video": 22,
    "cloud_init_seed": 22,
    "network_config": 23,
    "dhcp_identifier": 23,
}
"""The level from which a command can change a field of a VM's spec, by the field's name."""
