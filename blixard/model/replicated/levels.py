"""Names the feature levels. `commands` exports these names, and defines the newest level.

A feature level is a version of the rules by which commands are applied. The cluster activates a
level once every node supports it. Each ``..._LEVEL`` constant is the first level with one feature.
"""

RELAY_LEVEL = 15
"""Feature level from which a member's record has its peer ID and relays."""
STANDBY_ADDRESSES_LEVEL = 23
"""Feature level from which a member's record has its standby addresses."""
MEMBERS_LEVEL = 3
"""Feature level from which the state records the members and the active feature level."""
TENANTS_LEVEL = 4
"""Feature level that adds tenants, quotas and policies."""
PLACING_LEVEL = 5
"""Feature level from which the state records image placement and image usage per node."""
TOKEN_NAMES_LEVEL = 5
"""Feature level from which valid tokens must have unique names."""
SHARING_LEVEL = 6
"""Feature level from which a node's record shows whether the node shares images."""
FORGETTING_LEVEL = 7
"""Feature level from which long-expired and long-revoked tokens are removed from the state."""
CALLER_ADDRESS_LEVEL = 11
"""Feature level from which the audit log records the caller's IP address for a change."""
CLOCKS_LEVEL = 8
"""Feature level from which one member's wrong clock does not affect the others.

The stored results of requests expire by monotonic time instead of by wall-clock time. The state
also keeps a wall-clock time, taken from the commands' timestamps. From this level on, that time can
be set back after a wrong clock has moved it into the future.
"""
IMAGE_NAMES_LEVEL = 8
"""Feature level from which an image name that a VM uses cannot be reassigned to other content."""
SOURCE_LEVEL = 11
"""Feature level from which an image's record identifies its source file."""
MENDING_LEVEL = 8
"""Feature level that restricts and audits reports of damaged image replicas.

Only a node that has an image replica can report it as damaged. The audit log records damage and
repair.
"""
SAVED_LEVEL = 8
"""Feature level from which a VM's report shows that it is stopped with saved memory."""
USER_DATA_LEVEL = 8
"""Feature level from which the user-data of an existing VM can be replaced."""
SILENCE_LEVEL = 8
"""Feature level from which a node's record shows that the node is unreachable."""
POLICY_WORDS_LEVEL = 8
"""Feature level from which policies can refer to nodes, labels and the time."""
QUIET_LEVEL = 8
"""Feature level from which error messages do not reveal other tenants' VM counts."""
TELLING_LEVEL = 8
"""Feature level from which audit records have more detail.

The audit log records a resource's tenant, and whether the resource was created or deleted. It also
records the new values of tokens, policies and quotas.
"""
DEFAULT_QUOTA_LEVEL = 8
"""Feature level that adds a default quota for tenants without their own."""
TAKEN_LEVEL = 8
"""Feature level from which quotas count what a running guest uses, which can exceed its spec."""
PLATFORM_LEVEL = 9
"""Feature level from which VMs have a machine type and CPU that all nodes support."""
TEAMS_LEVEL = 9
"""Feature level that adds delegated tokens and VM transfers between tenants.

A delegated token can access not only its tenants' resources, but also their tokens and audit
records. From this level on, the audit record of a changed token also names the token's tenants.
"""
AUTOSTART_LEVEL = 9
"""Feature level that adds the autostart settings of VMs."""
ADDRESSES_LEVEL = 9
"""Feature level from which the cluster assigns the addresses on network `nat`."""
MOVING_LEVEL = 9
"""Feature level that adds VM migration and operations."""
PLACEMENT_LEVEL = 10
"""Feature level that adds capacity limits, placement constraints, home nodes, cordon and drain."""
HARDWARE_LEVEL = 11
"""Feature level that adds the virtual hardware settings in `blixard.model.hardware`."""
CLONING_LEVEL = 11
"""Feature level that adds cloning of running VMs, from snapshots, and with volumes."""
FORWARDS_LEVEL = 11
"""Feature level that adds port forwarding from a host to interfaces on network `nat`."""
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
HA_LEVEL = 15
"""Feature level that adds high availability: node leases, self-fencing and automatic failover."""
SESSIONS_LEVEL = 16
"""Feature level that adds the browser sessions and sign-in links of the web UI."""
STREAMING_LEVEL = 17
"""Feature level that adds image streaming: a VM boots while its node still fetches the image.

The level adds the streaming settings of the cluster and of each VM, a flag in the VM's status, and
boot traces, which record the order in which a booting guest reads its image.
"""
DATA_PATH_LEVEL = STREAMING_LEVEL
"""Feature level that adds live migration over native TLS, and records a migration's data path."""
ONTO_REPLICA_LEVEL = STREAMING_LEVEL
"""Feature level from which a migration can reuse the VM's disk replica on the target node.

Only the changed blocks are sent. Afterwards, the disks on the source node serve as the replica.
"""
BALANCING_LEVEL = 20
"""Feature level that adds load balancing."""
COMPRESSION_LEVEL = 20
"""Feature level that adds the compression of memory to a migration's data path."""
RATE_LIMITS_LEVEL = 18
"""Feature level that adds a VM's limits for disk I/O and network rate."""
SNAPSHOT_MIGRATION_LEVEL = 18
"""Feature level that adds snapshots of UEFI and TPM guests, and live migration with snapshots."""
ENCRYPTED_BACKUPS_LEVEL = 18
"""Feature level that adds encrypted backup stores, and the restore of single disks and files."""
POOLS_LEVEL = 18
"""Feature level that adds storage pools."""
RBD_LEVEL = 20
"""Feature level that adds RBD pools, and fencing through Ceph's blocklist."""
HARDWARE_REVISION_LEVEL = 20
"""Feature level from which a VM has a hardware revision."""
VIDEO_LEVEL = 22
"""Feature level from which the video card of a VM can be turned off."""
NETWORKS_LEVEL = 18
"""Feature level that adds cluster networks: bridges with VLANs, and VXLAN networks."""
SECURITY_GROUPS_LEVEL = 18
"""Feature level that adds security groups."""
AUDIT_OWNERS_LEVEL = 19
"""Feature level from which audit records name the tenant of a network, a pool or an old disk."""
DNS_SERVERS_LEVEL = 19
"""Adds the DNS servers of a VM."""
GUEST_IDENTITY_LEVEL = 19
"""Feature level that adds generation IDs, SMBIOS identities and Secure Boot certificate updates."""
OPTIONAL_SEED_LEVEL = 22
"""Feature level from which a VM can be without a cloud-init seed."""
IGNITION_LEVEL = 22
"""Feature level from which every node can receive a guest that has Ignition's fw_cfg entries."""
VOLUME_BUS_LEVEL = 19
"""Feature level from which a volume can be on another bus than the root disk."""
POOL_FENCING_LEVEL = 19
"""Feature level from which nodes report whether a shared pool is safe for automatic failover."""
VM_RETENTION_LEVEL = 19
"""Feature level from which deleted VMs can be retained and undeleted."""
DELETION_PROTECTION_LEVEL = 19
"""Feature level that adds deletion protection for VMs and volumes."""
EXTENDED_RULES_LEVEL = 19
"""Feature level that adds allowed addresses, and further rule fields, to security groups."""
NODE_HEALTH_LEVEL = 19
"""Feature level from which nodes report their health, and VMs fail over from unhealthy nodes."""
SNAPSHOT_DISKS_LEVEL = 19
"""Feature level that adds disk-only snapshots, and new volumes and disk moves despite snapshots."""
POOL_RESTORES_LEVEL = 19
"""Feature level from which a restore writes the disks directly into their pools."""
POOL_REPLICAS_LEVEL = 19
"""Feature level from which a replica can be in a local pool."""
INSTALLATION_LEVEL = 19
"""Feature level from which ISO images are marked, and a VM can have no image and a boot order."""
CPU_MODELS_LEVEL = 19
"""Feature level from which nodes report their usable CPU models, and a VM can select a model."""
BACKGROUND_VERIFICATION_LEVEL = 19
"""Feature level from which a promoted replica can be verified after the guest has started."""
ISSUER_LEVEL = 22
"""Feature level from which the record of a client certificate names its CA."""
ACTIVITIES_LEVEL = 22
"""Feature level from which the rules know that a live copy has partial disks and can be undone."""
REPORT_CAUSES_LEVEL = 22
"""Feature level from which reports on VMs and replicas give their cause in a field."""
