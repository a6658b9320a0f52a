ancestor: null
releases:
  0.10.0:
    changes:
      breaking_changes:
      - blixard_vm - ``node`` sets the VM's home node, so a task that names another
        node migrates the VM instead of failing.
      - modules - an empty string means "not set", and messages name the option instead
        of the API field.
      minor_changes:
      - Add the event source ``blixard.core.events``.
      - Add the playbooks ``backup``, ``bootstrap``, ``image_rollout``, ``remove_node``,
        ``restore``, ``restore_etcd``, ``rolling_migration`` and ``rolling_upgrade``,
        which run by name.
      release_summary: Live migration, drains, rolling upgrades, backups and replication,
        with modules for most API calls. For the upgrade steps, see ``CHANGELOG.md``
        of the Blixard project.
    modules:
    - description: Read and verify the audit log of a Blixard cluster
      name: blixard_audit_info
      namespace: ''
    - description: Take, verify, delete and restore backups of VMs in a Blixard cluster
      name: blixard_backup
      namespace: ''
    - description: List the backups, stores and schedules of a Blixard cluster
      name: blixard_backup_info
      namespace: ''
    - description: Manage a backup schedule of a Blixard cluster
      name: blixard_backup_schedule
      namespace: ''
    - description: Manage the settings of a Blixard cluster
      name: blixard_cluster
      namespace: ''
    - description: Back up the state of a Blixard cluster to a file
      name: blixard_cluster_backup
      namespace: ''
    - description: Show the status and settings of a Blixard cluster
      name: blixard_cluster_info
      namespace: ''
    - description: List the libvirt domains that a Blixard node could adopt
      name: blixard_domain_info
      namespace: ''
    - description: Export an image of a Blixard cluster to a file
      name: blixard_image_export
      namespace: ''
    - description: Set the Raft role of a Blixard node, or remove the node
      name: blixard_member
      namespace: ''
    - description: List the networks of a Blixard cluster
      name: blixard_network_info
      namespace: ''
    - description: Cordon, drain or activate a node
      name: blixard_node
      namespace: ''
    - description: List the nodes of a Blixard cluster
      name: blixard_node_info
      namespace: ''
    - description: Cancel or resolve an operation of a Blixard cluster
      name: blixard_operation
      namespace: ''
    - description: List the operations of a Blixard cluster
      name: blixard_operation_info
      namespace: ''
    - description: Wait for an operation of a Blixard cluster to complete
      name: blixard_operation_wait
      namespace: ''
    - description: Manage an access policy of a Blixard cluster
      name: blixard_policy
      namespace: ''
    - description: Manage a tenant's quota in a Blixard cluster
      name: blixard_quota
      namespace: ''
    - description: Manage an API token of a Blixard cluster
      name: blixard_token
      namespace: ''
    - description: Adopt a libvirt domain as a virtual machine of a Blixard cluster
      name: blixard_vm_adopt
      namespace: ''
    - description: Copy a file to or from a virtual machine of a Blixard cluster
      name: blixard_vm_copy
      namespace: ''
    - description: Run a program in a virtual machine of a Blixard cluster
      name: blixard_vm_exec
      namespace: ''
    - description: Export a virtual machine of a Blixard cluster to an archive
      name: blixard_vm_export
      namespace: ''
    - description: Import a virtual machine from an archive into a Blixard cluster
      name: blixard_vm_import
      namespace: ''
    - description: Migrate a VM to another node
      name: blixard_vm_migrate
      namespace: ''
    - description: Fail over a VM from a failed Blixard node to a replica
      name: blixard_vm_recover
      namespace: ''
    - description: Manage a set of virtual machines of a Blixard cluster
      name: blixard_vms
      namespace: ''
    - description: List the volumes of a Blixard cluster
      name: blixard_volume_info
      namespace: ''
    objects:
      role:
      - description: Set up Debian's etcd as the consensus engine of a Blixard cluster
        name: etcd
        namespace: null
      - description: Drain, upgrade and reboot hosts in sequence while their VMs keep
          running
        name: rolling_migration
        namespace: null
    plugins:
      connection:
      - description: Run tasks in a Blixard VM through its guest agent
        name: guest
        namespace: null
      lookup:
      - description: Read VMs, nodes, images and volumes of a Blixard cluster
        name: blixard
        namespace: null
    release_date: '2026-12-26'
  0.13.0:
    changes:
      breaking_changes:
      - blixard inventory plugin - an unknown option is an error.
      - modules - messages are reworded. Test ``error.code``, ``error.field`` or ``error.reason``
        instead of ``msg``.
      - node role - set up live migration over native TLS, which restarts libvirtd
        once and opens TCP ports 7005 to 7020. The setting ``migration.data_path =
        "tunnel"`` prevents both.
      release_summary: High availability, storage pools, cluster networks, security
        groups, encrypted backups and nodes behind NAT. For the upgrade steps, see
        ``CHANGELOG.md`` of the Blixard project.
      security_fixes:
      - blixard inventory plugin - omit a VM that is named ``localhost``, or that
        has the name of a group or of a node from another source.
      - blixard_image - hide the credentials and the query of a URL in verbose output
        and in the target's system log.
    modules:
    - description: Manage the BMC of a Blixard node
      name: blixard_bmc
      namespace: ''
    - description: Arm or disarm high availability in a Blixard cluster
      name: blixard_ha
      namespace: ''
    - description: Show the high availability status and failover plan of a Blixard
        cluster
      name: blixard_ha_info
      namespace: ''
    - description: Remove an image from one Blixard node, or cancel its transfer
      name: blixard_image_replica
      namespace: ''
    - description: Manage a VXLAN or VLAN network in a Blixard cluster
      name: blixard_network
      namespace: ''
    - description: Delete the disks that a failover left on a Blixard node
      name: blixard_old_disk
      namespace: ''
    - description: List the access policies of a Blixard cluster
      name: blixard_policy_info
      namespace: ''
    - description: Manage a storage pool in a Blixard cluster
      name: blixard_pool
      namespace: ''
    - description: List the storage pools of a Blixard cluster
      name: blixard_pool_info
      namespace: ''
    - description: List the quotas of a Blixard cluster
      name: blixard_quota_info
      namespace: ''
    - description: Manage a security group in a Blixard cluster
      name: blixard_security_group
      namespace: ''
    - description: List the security groups of a Blixard cluster
      name: blixard_security_group_info
      namespace: ''
    - description: List the API tokens of a Blixard cluster
      name: blixard_token_info
      namespace: ''
    objects:
      role:
      - description: Run a relay that connects nodes behind NAT
        name: relay
        namespace: null
    plugins:
      lookup:
      - description: Read a text answer of an AWX survey exactly as it was entered
        name: answer
        namespace: null
    release_date: '2026-12-30'
  0.16.0:
    changes:
      breaking_changes:
      - blixard_vm - a task waits until the node has applied a change, and can fail
        where it reported success.
      - blixard_vm - a task with ``disk`` and ``cdrom`` but no ``image`` creates a
        missing VM.
      - modules - a deletion fails if the resource does not belong to the task's ``tenant``,
        which several modules ignored.
      minor_changes:
      - Add the playbook ``verify``.
      release_summary: The Debian package, RBD pools, off-site copies, restore drills,
        notifications and undelete. For the upgrade steps, see ``CHANGELOG.md`` of
        the Blixard project.
      security_fixes:
      - 'blixard_security_group - reject the rule ``{}``, which allowed everything.
        Write ``{protocol: any}`` instead.'
      - blixard_token - ``state=absent`` with a ``name`` or ``session`` of ``null``
        no longer revokes an unrelated token.
      - modules - an option that is ``null`` fails the task if omitting the option
        grants access. Use ``omit`` to leave it out.
    modules:
    - description: Check that a backup of a VM in a Blixard cluster boots
      name: blixard_backup_drill
      namespace: ''
    - description: Undelete or purge a deleted Blixard VM
      name: blixard_deleted_vm
      namespace: ''
    - description: List the deleted VMs that a Blixard cluster retains
      name: blixard_deleted_vm_info
      namespace: ''
    - description: Manage a notification target of a Blixard cluster
      name: blixard_notification_target
      namespace: ''
    - description: Manage the off\-site copy of a Blixard backup store
      name: blixard_offsite_copy
      namespace: ''
    - description: Save the diagnostics of a Blixard cluster to an archive
      name: blixard_support
      namespace: ''
    - description: Set how long a Blixard cluster retains deleted VMs
      name: blixard_vm_retention
      namespace: ''
    objects:
      role:
      - description: Test a cluster with small temporary guests
        name: verify
        namespace: null
    release_date: '2026-12-31'
  0.17.0:
    changes:
      breaking_changes:
      - blixard_backup, blixard_old_disk, blixard_vm, blixard_vms - deleting the best
        reachable copy of a VM needs ``data_lost``.
      - blixard_backup_schedule, blixard_offsite_copy, blixard_vm, blixard_vms - omitted
        suboptions of ``keep`` and ``protect`` keep their values.
      - modules - a task that deletes data fails if an option such as ``tenant`` or
        ``endpoint`` is empty.
      - node role - set up time synchronization on hosts that have none.
      - rolling_migration role - also drain a host whose guests run in an outdated
        QEMU. Drains and returns have no deadline by default.
      minor_changes:
      - Add the playbooks ``host_network``, ``live_import``, ``recover_site`` and
        ``shutdown``.
      release_summary: Site recovery, live restore and import, host networking, an
        image catalogue, and PCI and USB devices. For the upgrade steps, see ``CHANGELOG.md``
        of the Blixard project.
      security_fixes:
      - blixard_token - a replacement keeps the lifetime of the old token unless ``ttl``
        is set. It used to never expire.
      - blixard_vms - limit ``purge`` to the tenants that the task names.
      - roles - call the daemon of the inventory host, whatever the controller's ``BLIXARD_ENDPOINT``
        is.
    modules:
    - description: Manage a class of PCI or USB devices in a Blixard cluster
      name: blixard_device_class
      namespace: ''
    - description: List the host devices and device classes of a Blixard cluster
      name: blixard_device_info
      namespace: ''
    - description: Adopt a disk without a record in a shared Blixard pool
      name: blixard_orphaned_disk
      namespace: ''
    - description: List the disks without a record in a shared Blixard pool
      name: blixard_orphaned_disk_info
      namespace: ''
    - description: List the recovery points of a Blixard VM
      name: blixard_recovery_point_info
      namespace: ''
    - description: Resume backups and cleanup after a restore of a Blixard cluster's
        state
      name: blixard_restore_pause
      namespace: ''
    - description: Wait for or cancel the live restore or live import of a Blixard
        VM
      name: blixard_vm_live_copy
      namespace: ''
    - description: Replace a lost disk of a Blixard VM with a blank disk
      name: blixard_vm_recreate_disk
      namespace: ''
    objects:
      role:
      - description: Configure a host's bridges, bonds and VLANs
        name: host_network
        namespace: null
      - description: Move a VM from a libvirt or Proxmox host, with the downtime of
          one reboot
        name: live_import
        namespace: null
      - description: Rebuild a lost cluster from backups, and bring its VMs back
        name: recover_site
        namespace: null
    release_date: '2027-01-01'
  0.18.0:
    changes:
      breaking_changes:
      - blixard_vms - refuse a VM that has a key of ``selector`` with another value.
        ``purge`` with an empty list and no tenant fails if the selector matches the
        VMs of several tenants.
      - roles - disruptive steps hold the cluster's maintenance lock, so a second
        run fails unless it sets ``blixard_lock_timeout``. With three or more voters,
        disrupting a host that the quorum needs requires ``blixard_without_majority``.
      - rolling_migration role - a host with Ceph daemons waits until Ceph allows
        them to stop.
      minor_changes:
      - Add the playbooks ``rebuild_cluster``, ``molecule_create``, ``molecule_converge``,
        ``molecule_destroy`` and ``molecule_prune``.
      release_summary: Safer rolling reboots, VM rebuilds, static addresses, and the
        rebuild of a cluster without a state backup. For the upgrade steps, see ``CHANGELOG.md``
        of the Blixard project.
      security_fixes:
      - blixard_backup, blixard_backup_info - with ``tenant``, a restore or a list
        of files no longer chooses another tenant's backup of the same name.
    modules:
    - description: Get a Blixard cluster's permission to take hosts down
      name: blixard_maintenance_lock
      namespace: ''
    - description: Compare the health of a Blixard node with an earlier state
      name: blixard_node_health_info
      namespace: ''
    - description: List everything that a tenant of a Blixard cluster owns
      name: blixard_tenant_info
      namespace: ''
    - description: Restore or purge data in the trash of a Blixard node
      name: blixard_trash
      namespace: ''
    - description: List the trash of a Blixard node
      name: blixard_trash_info
      namespace: ''
    objects:
      role:
      - description: Acquire the maintenance lock for a step on one host
        name: maintenance_lock
        namespace: null
      - description: Rebuild a cluster that has lost all Raft logs, without a state
          backup
        name: rebuild_cluster
        namespace: null
    release_date: '2027-01-02'
  0.19.0:
    changes:
      breaking_changes:
      - A string for ``argv`` or ``command`` is split at spaces.
      - blixard_maintenance_lock - fail for the hosts of a batch that the quorum cannot
        spare, in a batch under the strategy ``free`` or ``host_pinned``, and in an
        ad hoc command without ``owner``.
      - blixard_node - return the routine effects of a drain as ``notes`` instead
        of warnings.
      - blixard_volume - a new volume follows its first VM, unless the task sets ``node``.
      - node role - accept the traffic of bridged guests in the host's firewall.
      - rolling_migration role - new boot checks can stop a run, and check mode needs
        access to the package sources.
      minor_changes:
      - Add the playbook ``recover``.
      release_summary: Recovery after a failure, the replacement of a reinstalled
        host, and stricter checks in rolling reboots. For the upgrade steps, see ``CHANGELOG.md``
        of the Blixard project.
      security_fixes:
      - blixard_security_group - a string such as ``protocol=tcp,address=192.0.2.0/24``
        is one rule. It was split into two wider rules.
    modules:
    - description: Accept a replaced, empty drive of a Blixard storage pool
      name: blixard_pool_accept_empty
      namespace: ''
    - description: Import the VMs that another Blixard cluster has left in a pool
      name: blixard_pool_import
      namespace: ''
    - description: Adopt or delete an orphan of a Blixard node
      name: blixard_unused_data
      namespace: ''
    - description: List the data that no Blixard VM uses
      name: blixard_unused_data_info
      namespace: ''
    objects:
      role:
      - description: Examine the hosts after a failure, and choose the recovery that
          loses least
        name: recover
        namespace: null
    release_date: '2027-01-04'
  0.20.0:
    changes:
      breaking_changes:
      - blixard_backup - a restore in place keeps the replaced disks for seven days,
        and the VM's current labels, replicas and high availability. A deleted VM
        that is restored under its own name keeps its UUID and addresses.
      - blixard_image - importing a file under a name of the catalogue needs the tenant
        ``shared``.
      - blixard_offsite_copy - a new copy of an unencrypted store needs ``allow_unencrypted``.
      - blixard_unused_data - deleting the disk of a protected VM or volume needs
        ``ignore_protection``.
      - blixard_vm - ``actions`` also lists created volumes and grown disks.
      - blixard_vm, blixard_vms - ``state=stopped`` and ``state=restarted`` cut the
        power only if ``stop_timeout`` is set.
      - blixard_vm, blixard_vms - a clone inherits no labels, replicas or high availability,
        and no user-data of a VM that has been started.
      - blixard_vm, blixard_vms - a new VM is isolated, and may need ``allow_host_loopback``
        or ``allow_duplicate_addresses``. It must name another tenant's image with
        that tenant.
      - blixard_vm, blixard_vms - high availability for a VM that cannot fail over
        needs ``allow_unprotected``.
      - blixard_vm, blixard_vms - new SSH keys or a new password change a booted guest,
        and need its guest agent, unless ``first_boot_only`` is set.
      - blixard_vm_recover - a return to an old disk of the VM's former tenant needs
        ``tenant``.
      - blixard_vms - ``purge`` deletes a VM only with ``delete_disks``.
      - modules and plugins - an empty or null ``token`` is refused. Use ``default(omit,
        true)`` to give no token.
      - rolling_migration role - fail if an update is on hold or kept back, reboot
        for microcode, initramfs and library updates, and migrate all VMs back by
        default.
      minor_changes:
      - blixard_backup - add ``discard_disks``, ``labels_from_backup`` and ``new_identity``.
      - blixard_backup_schedule, blixard_offsite_copy - add ``keep.yearly``.
      - blixard_node - add ``keep_other_cordon``, with which a playbook lifts only
        its own cordon.
      - blixard_node_info, blixard_vm_info, blixard_volume_info - add ``space``, which
        returns the used disk space.
      - blixard_quota - add ``dedicated_cpus``, and defaults and maximums for the
        limits of each VM.
      - blixard_vm, blixard_vms - add ``cpu_weight``, ``cpu_limit`` and ``dedicated_cpus``.
        An entry of ``disks`` accepts ``pool``, ``rate_limit``, ``iops_limit``, ``backup``
        and ``replicate``.
      - blixard_vms - add ``former_name``, ``former_tenant``, ``former_selector``
        and ``purge_except``, which rename a VM or move it between sets.
      - rolling_upgrade playbook - add ``blixard_joint_upgrade`` for clusters that
        are older than the last release.
      release_summary: Isolation of tenants, CPU limits, options for each volume,
        and restores that can be undone. The collection needs daemons of 0.19.0 or
        later. For the upgrade steps, see ``CHANGELOG.md`` of the Blixard project.
      removed_features:
      - The filters ``rolling_turns``, ``rolling_faults``, ``rolling_forecast`` and
        ``rolling_table``. Use the artifacts ``blixard_rolling_plan`` and ``blixard_rolling``.
      - The modules ``blixard_trash``, ``blixard_trash_info``, ``blixard_orphaned_disk``
        and ``blixard_orphaned_disk_info``, and ``state=discarded`` of ``blixard_vm_adopt``.
        Use ``blixard_unused_data`` and ``blixard_unused_data_info``.
      - blixard_vm, blixard_vms - the aliases ``memory_mib``, ``max_memory_mib`` and
        ``disk_mib``. Use ``memory``, ``max_memory`` and ``disk``.
      - blixard_vm_snapshot - the alias ``vm``. Use ``name``.
      security_fixes:
      - blixard_vm, blixard_vms - a withdrawn SSH key is removed from the guest.
      - modules and plugins - a token also applies on a Unix socket and over SSH,
        where it was ignored and the task ran as an administrator.
    release_date: '2027-01-08'
  0.5.0:
    changes:
      release_summary: The first release manages VMs, images, volumes and snapshots,
        and forms a cluster from bare hosts. The "added in" notes of the documentation
        can name a development version, whose changes are listed here under the next
        release.
    modules:
    - description: Manage an image of a Blixard cluster
      name: blixard_image
      namespace: ''
    - description: List images of a Blixard cluster
      name: blixard_image_info
      namespace: ''
    - description: Manage a virtual machine of a Blixard cluster
      name: blixard_vm
      namespace: ''
    - description: List virtual machines of a Blixard cluster
      name: blixard_vm_info
      namespace: ''
    - description: Take, delete and revert to snapshots of a VM
      name: blixard_vm_snapshot
      namespace: ''
    - description: Manage a volume of a Blixard cluster
      name: blixard_volume
      namespace: ''
    objects:
      role:
      - description: Form a cluster from hosts that run blixardd
        name: cluster
        namespace: null
      - description: Install blixardd and its dependencies on a host
        name: node
        namespace: null
    plugins:
      callback:
      - description: Print one line per task result
        name: brief
        namespace: null
      inventory:
      - description: Use the VMs of a Blixard cluster as inventory hosts
        name: blixard
        namespace: null
    release_date: '2026-12-22'
