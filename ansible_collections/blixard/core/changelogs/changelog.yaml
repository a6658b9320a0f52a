ancestor: null
releases:
  0.1.0:
    changes:
      release_summary: The first release.
    fragments:
    - 0.1.0.yml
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
    plugins:
      callback:
      - description: Print one line per task result
        name: brief
        namespace: null
    release_date: '2026-11-23'
  0.10.0:
    changes:
      minor_changes:
      - Add the playbook ``blixard.core.backup``, which backs up the VMs that have
        no recent backup, and ``blixard.core.restore``, which restores a VM from a
        backup.
      - blixard_cluster_info - ``old_disks`` and ``old_disk_bytes`` count the disks
        that VMs left on their former hosts after a failover.
      - blixard_vm, blixard_vms - ``protect`` replicates a VM's disks to other nodes,
        and ``status.protection`` reports the replication lag.
      - node role - give the daemon write access to the stores in ``backup.stores``
        of ``blixard_settings``, including those below ``/var/backups``, ``/home``
        and ``/opt``.
      release_summary: Manual and scheduled backups of running VMs, and VM replication
        with failover.
    fragments:
    - backups.yml
    - node-backup-stores.yml
    - protect.yml
    - shared-options.yml
    - summary.yml
    - vm-recover.yml
    modules:
    - description: Take, verify, delete and restore backups of VMs in a Blixard cluster
      name: blixard_backup
      namespace: ''
    - description: List the backups, stores and schedules of a Blixard cluster
      name: blixard_backup_info
      namespace: ''
    - description: Manage a backup schedule of a Blixard cluster
      name: blixard_backup_schedule
      namespace: ''
    - description: Fail over a VM from a failed Blixard node to a replica
      name: blixard_vm_recover
      namespace: ''
    release_date: '2026-12-26'
  0.11.0:
    changes:
      bugfixes:
      - backup and restore playbooks - keep the text answers of an AWX survey unchanged
        with ansible-core 2.19 and later.
      - blixard inventory plugin - an unknown option is an error. A misspelt filter
        selected every VM.
      - blixard_node, blixard_token - the diff shows the reason of a node and the
        lifetime of a token.
      - blixard_vm, blixard_vms, blixard_vm_snapshot - check mode shows a diff when
        an image, a volume or the VM does not exist yet.
      minor_changes:
      - blixard inventory plugin - add the options ``hostnames``, ``filters`` and
        ``tenant``.
      - blixard lookup plugin, blixard_vm_info - add the option ``tenant``.
      - blixard_vm, blixard_vms - accept ``state=running`` and the aliases ``cores``,
        ``memory_mib``, ``max_memory_mib`` and ``disk_mib``.
      - blixard_vm_snapshot - add the option ``keep``, ``state=pruned`` and the alias
        ``vm`` for ``name``.
      - blixard_vms - document each suboption in full.
      - modules - a failed task returns ``error.reason``, a machine-readable cause,
        if the daemon reports one.
      - modules, roles and playbooks - messages and task names use standard terms.
        Conditions should test ``error.code``, ``error.field`` or ``error.reason``
        instead of ``msg``.
      release_summary: New info modules for policies, quotas and tokens, and machine-readable
        error reasons.
      security_fixes:
      - blixard inventory plugin - omit a VM that is named ``localhost``, or that
        has the name of a group or of a node from another source.
      - blixard_image - hide the credentials and the query of a URL in verbose output
        and in the target's system log.
    fragments:
    - surveys-inventory-info.yml
    modules:
    - description: List the access policies of a Blixard cluster
      name: blixard_policy_info
      namespace: ''
    - description: List the quotas of a Blixard cluster
      name: blixard_quota_info
      namespace: ''
    - description: List the API tokens of a Blixard cluster
      name: blixard_token_info
      namespace: ''
    plugins:
      lookup:
      - description: Read a text answer of an AWX survey exactly as it was entered
        name: answer
        namespace: null
    release_date: '2026-12-26'
  0.12.0:
    changes:
      bugfixes:
      - blixard_vm, blixard_vms - an empty ``drivers`` ejects the image, as documented.
      minor_changes:
      - blixard_cluster - add the option ``images.streaming``.
      - blixard_cluster - add the option ``moves``.
      - blixard_node - add the option ``all_vms``.
      - blixard_node_info - add the option ``include_witness``.
      - blixard_token - add the option ``session``, which ends a browser session.
      - blixard_vm, blixard_vms - add the option ``image_streaming``, and return ``status.streaming``.
      - blixard_vm, blixard_vms - add the options ``ha``, ``max_loss`` and ``on_crash``.
      - blixard_vm_info - return ``status.ha`` and ``status.crash_restarts``.
      - blixard_vm_info, blixard_node_info - add the option ``usage``.
      - blixard_vm_migrate - return ``operation.data_path``, which says whether the
        migration uses native TLS or the tunnel, and why.
      - blixard_vm_migrate - return ``operation.replica``, which says whether only
        the blocks that the target's replica lacks are sent.
      - bootstrap playbook - set up a relay on each host of the optional inventory
        group ``blixard_relay``, and connect the nodes to it.
      - cluster and rolling_migration roles - join, remove, upgrade and reboot a witness.
      - events event source - add the types ``lease_expired``, ``failover``, ``crash_restart``,
        ``vm_unprotected`` and ``vm_waiting``, and the rulebook ``report_ha``.
      - events event source - follow the cluster's stream of changes instead of polling.
      - node role - add ``blixard_relay_hosts``, ``blixard_relay_urls``, ``blixard_relay_token``
        and ``blixard_relay_ca`` for nodes behind NAT.
      - node role - add ``blixard_tls_certificate``, ``blixard_tls_key`` and the variables
        ``blixard_oidc_*`` for signing in to the web UI.
      - node role - add ``blixard_witness`` for a host that only votes, and ``blixard_fence_agents``
        for clusters with BMCs.
      - node role - set up libvirt for live migration over QEMU's native TLS, which
        restarts libvirtd once, and open the TCP ports of ``migration.native_ports``
        (7005 to 7020). The setting ``migration.data_path = "tunnel"`` prevents both.
      - relay role - new role that runs a relay for nodes behind NAT, and copies its
        CA certificate and a token to the nodes.
      release_summary: High availability, witnesses, BMCs, and nodes behind NAT.
    fragments:
    - 0.12.0.yml
    - high-availability.yml
    - nodes-behind-nat.yml
    - relay-role.yml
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
    - description: Delete the disks that a failover left on a Blixard node
      name: blixard_old_disk
      namespace: ''
    objects:
      role:
      - description: Run a relay that connects nodes behind NAT
        name: relay
        namespace: null
    release_date: '2026-12-27'
  0.13.0:
    changes:
      bugfixes:
      - blixard_image_replica - ``state=absent`` succeeds if the image does not exist.
      - roles - a playbook's variables no longer override internal variables.
      minor_changes:
      - blixard_backup - add ``state=file_restored``, which copies a file or a directory
        from a backup.
      - blixard_backup_info - list the files in a backup with ``include=files``.
      - blixard_backup_info - return ``encrypted`` and ``key_id`` for each store.
      - blixard_network_info - also list cluster networks, with their definition in
        ``spec``.
      - blixard_vm, blixard_vms - add the option ``security_groups``.
      - blixard_vm, blixard_vms - add the options ``disk_rate_limit``, ``disk_iops_limit``
        and ``network_rate_limit``.
      - blixard_vm, blixard_vms - check mode assumes that an earlier task creates
        a missing network.
      - blixard_vm, blixard_vms, blixard_volume - add the option ``pool``, which chooses
        a disk's storage pool and moves the disk.
      - blixard_vm_migrate - a VM with snapshots can be live-migrated (feature level
        18).
      - blixard_vm_recover - fail over a VM on a shared pool, which needs no replica.
      - blixard_vm_snapshot - VMs with UEFI firmware or a TPM can have snapshots (feature
        level 18).
      - node role - add ``blixard_backup_keys``, which installs the keys of encrypted
        backup stores.
      - node role - install ``iproute2`` and ``nftables``, which cluster networks,
        security groups and rate limits need.
      - node role - with nftables, a reload of the host's firewall keeps the security
        groups, also while the daemon is stopped.
      - node role - with nftables, let guests on VXLAN networks reach DHCP and DNS.
      release_summary: Storage pools, cluster networks, security groups, I/O limits
        and encrypted backups.
    fragments:
    - 0.13.0.yml
    - backup-encryption.yml
    - io-limits.yml
    - networks.yml
    - pools.yml
    - security-groups.yml
    - snapshots-migrate.yml
    modules:
    - description: Manage a VXLAN or VLAN network in a Blixard cluster
      name: blixard_network
      namespace: ''
    - description: Manage a storage pool in a Blixard cluster
      name: blixard_pool
      namespace: ''
    - description: List the storage pools of a Blixard cluster
      name: blixard_pool_info
      namespace: ''
    - description: Manage a security group in a Blixard cluster
      name: blixard_security_group
      namespace: ''
    - description: List the security groups of a Blixard cluster
      name: blixard_security_group_info
      namespace: ''
    release_date: '2026-12-28'
  0.14.0:
    changes:
      bugfixes:
      - blixard_backup, blixard_vm_adopt, blixard_vm_import - fail if the VM or volume
        exists and belongs to another tenant.
      - blixard_backup_schedule, blixard_image, blixard_network, blixard_pool, blixard_security_group,
        blixard_token - ``state=absent`` and ``state=pruned`` fail if the resource
        does not belong to the task's tenant. The tenant was ignored.
      - blixard_ha_info - a VM that is down is no longer reported as ``protected``.
      - blixard_image, blixard_network, blixard_pool, blixard_security_group, blixard_volume
        - in check mode, the deletion of a resource that is in use causes a warning
        instead of a failure, because an earlier task may remove its users.
      - blixard_image, blixard_vm, blixard_volume - check mode accepts a pool, volume,
        image or drivers disc that an earlier task creates.
      - blixard_image_export, blixard_vm_copy, blixard_vm_export - check mode shows
        a diff if an earlier task creates the image or VM.
      - blixard_network_info - list a node that cannot provide a network in ``missing_on``.
      - blixard_security_group - do not report a change if only the order of the rules
        differs.
      - blixard_token - ``state=absent`` with a ``name`` or ``session`` of ``null``
        revoked an unrelated token.
      - blixard_vm - after a change of a leased address, the condition ``address``
        waits for the new address.
      - blixard_vm - wait until the node has applied a change, and fail with the node's
        reason. A second run tries again.
      - blixard_vm_import - keep the boot disk, firmware, buses and MAC addresses
        of an oVirt or RHV export.
      - blixard_vm_recover - a VM on a shared pool that is being deleted can fail
        over, which finishes the deletion.
      - blixard_volume - fail if the move to the requested pool has failed.
      - brief callback - print the diff of every item of a loop.
      - node role - restart the nodes that are cut off from the leader first, and
        warn before a restart that interrupts the quorum.
      - relay role - renew a certificate of the relay's private CA that expires within
        30 days, and fail if another certificate has expired.
      minor_changes:
      - blixard_backup - add ``pool``, the storage pool for a restored VM or disk.
      - blixard_cluster_info - each node has ``faults``, which says why the node is
        unhealthy.
      - blixard_cluster_info - return ``problems``, the list that ``blixard status``
        shows, and ``fault_tolerance``.
      - blixard_ha_info - return the expected time of each failover in ``failover_seconds``
        and ``delay_reason``.
      - blixard_image - the returned image has ``is_iso``. The task reports one change
        when it marks an ISO file that an older version imported.
      - blixard_image, blixard_network, blixard_pool - warn if ``tenant`` takes the
        resource away from another tenant.
      - blixard_network - ``trunk`` accepts a list.
      - blixard_network - return the nodes that cannot provide the network as ``network.unavailable``.
      - blixard_node, blixard_node_info - return ``reserved_memory_mib`` in a node's
        ``load``.
      - blixard_pool - warn about a mount that is unsafe for automatic failover.
      - blixard_pool, blixard_pool_info - return each node's file system, its mount
        options, and whether the mount is safe for automatic failover.
      - blixard_security_group - accept a list of ports, the protocol ``all``, and
        a label that is written as a mapping.
      - blixard_security_group - accept further protocols, IP protocol numbers, and
        service names such as ``ssh``.
      - blixard_security_group - add the option ``allowed_addresses``, and the rule
        options ``group`` and ``description``.
      - blixard_security_group - warn about a label that no VM has, and about a group
        that does not exist.
      - blixard_vm - ``description`` may have several lines.
      - blixard_vm - ``wait_for`` accepts ``updated``, ``disks_moved`` and ``applied``.
        Pending changes cause a warning.
      - blixard_vm - add the option ``dns_servers``.
      - blixard_vm - add the option ``user``, which names the image's default user.
      - blixard_vm, blixard_vms - a new VM without ``image`` gets an empty root disk,
        if it has ``disk`` and either ``cdrom`` or network boot.
      - blixard_vm, blixard_vms - add ``bus`` to the entries of ``disks``.
      - blixard_vm, blixard_vms - add ``generation_id``, ``smbios_uuid``, ``smbios_serial``
        and ``secure_boot_2023``.
      - blixard_vm, blixard_vms - add the options ``boot_order`` and ``cpu_model``.
      - blixard_vm, blixard_vms, blixard_volume - add ``deletion_protection``, which
        makes ``state=absent``, ``purge`` and a restore with ``replace`` fail.
      - blixard_vm_import - keep the SMBIOS UUID, the serial number and the bus of
        each disk.
      - blixard_vm_info - return the verification after a failover in ``status.protection.verification``.
      - blixard_vm_recover - also fail over a VM that is down on a reachable node,
        because of a lost pool, a full disk or a hung libvirtd.
      - blixard_vm_snapshot - add ``disk_only``, which takes a snapshot of a running
        VM without its memory.
      - blixard_volume - add ``wait_for_move``. A move that is still running causes
        a warning.
      - modules - accept choices in any letter case, and ignore spaces around names,
        label keys and label values.
      - modules, lookup and inventory plugin - warn about a filter, limit or checksum
        that is ``null`` or empty.
      release_summary: Tasks wait for live changes. Installation from an ISO, guest
        identity, deletion protection and undelete.
      security_fixes:
      - 'blixard_security_group - reject the rule ``{}``, which allowed everything.
        Write ``{protocol: any}`` instead.'
      - modules - an option that is ``null`` fails the task if omitting the option
        grants access. This applies to the fields of a security group rule, ``egress``,
        ``security_groups``, ``vlan``, the ``tenant`` of a network or pool, the ``tenants``
        and ``ttl`` of a token, the ``text`` of a policy, and ``keep.prefix``. Use
        ``omit`` to leave such an option out.
    fragments:
    - 0.14.0.yml
    - awaited-changes.yml
    - check-mode-site.yml
    - deletion-protection.yml
    - failover-verification.yml
    - first-boot.yml
    - guest-identity.yml
    - installation.yml
    - missing-values.yml
    - pool-fencing.yml
    - pools-and-snapshots.yml
    - problems.yml
    - restart-order.yml
    - security-group-rules.yml
    - tenant-binding.yml
    - typed-values.yml
    - unhealthy-hosts.yml
    modules:
    - description: Undelete or purge a deleted Blixard VM
      name: blixard_deleted_vm
      namespace: ''
    - description: List the deleted VMs that a Blixard cluster retains
      name: blixard_deleted_vm_info
      namespace: ''
    - description: Set how long a Blixard cluster retains deleted VMs
      name: blixard_vm_retention
      namespace: ''
    release_date: '2026-12-31'
  0.15.0:
    changes:
      minor_changes:
      - The playbook and role ``blixard.core.verify`` test the hosts, networks, pools
        and backup stores of a cluster with temporary guests.
      - blixard_support - new module that saves the diagnostics of all reachable nodes
        to an archive.
      - node and relay roles - ``blixard_deb`` installs and upgrades Blixard from
        its Debian package, and takes over an installation from a wheel. Hosts then
        need no Python package index.
      - node and relay roles - open the ports in ufw if it is enabled, or with ``blixard_firewall=ufw``.
      - node role - ask libvirt for QEMU's group, and restart ``virtqemud`` on a host
        that runs it instead of ``libvirtd``.
      - rolling_upgrade playbook - also upgrade the hosts in the group ``blixard_relay``,
        one at a time.
      release_summary: Installation from the Debian package, the verify playbook and
        support archives.
    fragments:
    - 0.15.0.yml
    - debian-package.yml
    - other-distributions.yml
    - support.yml
    - verify.yml
    modules:
    - description: Save the diagnostics of a Blixard cluster to an archive
      name: blixard_support
      namespace: ''
    plugins:
      filter:
      - description: List the reasons against resetting a host
        name: verify_fencing_obstacles
        namespace: null
      - description: Plan the checks of a cluster
        name: verify_plan
        namespace: null
      - description: Judge the observations of the checks
        name: verify_report
        namespace: null
    release_date: '2026-12-31'
  0.16.0:
    changes:
      minor_changes:
      - blixard_backup - add ``detach``, which returns once the backup has started.
      - blixard_backup, blixard_backup_info - ``store`` can name an S3 bucket, and
        ``include`` accepts ``buckets``.
      - blixard_backup_schedule - add ``drill``, which boots the backups at an interval.
      - blixard_cluster - add ``balance_mode``, ``balance_threshold``, ``balance_moves_per_hour``
        and ``by_load``.
      - blixard_operation_info - add ``with_backups``.
      - blixard_pool - add ``driver`` and the ``ceph_*`` options, which define an
        RBD pool.
      - blixard_vm, blixard_vms - add ``hardware_revision``.
      - blixard_vm_migrate - return ``compression`` and ``compression_reason`` in
        ``operation.data_path``.
      - modules - warn if an empty string selects a default that permits more. This
        applies to ``read_only`` of a disk, the rules in ``placement`` and ``keep``,
        ``without_user_data``, ``without_nics``, and ``force`` for a file.
      - node role - add ``blixard_backup_buckets``, which installs the endpoints and
        credentials of S3 buckets.
      - node role - add ``blixard_ceph``, which installs Ceph's client and QEMU's
        RBD driver.
      release_summary: RBD pools, off-site copies, restore drills, notifications and
        load balancing.
    fragments:
    - 0.16.0.yml
    - empty-defaults.yml
    - offsite-copies.yml
    modules:
    - description: Check that a backup of a VM in a Blixard cluster boots
      name: blixard_backup_drill
      namespace: ''
    - description: Manage a notification target of a Blixard cluster
      name: blixard_notification_target
      namespace: ''
    - description: Manage the off\-site copy of a Blixard backup store
      name: blixard_offsite_copy
      namespace: ''
    release_date: '2026-12-31'
  0.17.0:
    changes:
      bugfixes:
      - backup playbook - fail if ``backup_labels`` matches no VM.
      - blixard_backup - fail in check mode if a restore would replace a running VM
        that has deletion protection.
      - blixard_backup_drill - drill a backup again if it has not passed the task's
        checks.
      - blixard_backup_schedule - ``drill`` accepts the value that blixard_backup_info
        returns.
      - blixard_backup_schedule, blixard_offsite_copy - ``keep`` no longer removes
        the rules that it omits. Set a rule to 0 to remove it.
      - blixard_backup_schedule, blixard_offsite_copy - keep the retention rules if
        no rule in ``keep`` has a value.
      - blixard_bmc, blixard_image, blixard_notification_target - ignore the final
        line break of a password or a header.
      - blixard_deleted_vm - fail ``state=undeleted`` if a new VM has the name of
        a purged VM.
      - blixard_image - the example no longer combines a fixed version with a URL
        whose file changes.
      - blixard_notification_target - refuse a header without a value, and accept
        recipients that are separated by commas and spaces.
      - blixard_offsite_copy - an empty ``node`` selects any node, as documented.
      - blixard_offsite_copy - the result of a run includes the work of the run that
        was in progress when the task began.
      - blixard_token - check mode refuses a delegated token whose role cannot be
        delegated.
      - blixard_token - warn about an empty list of ``tenants``.
      - blixard_vm - ignore ``clone_of`` with ``state=absent``, and warn about an
        interface with an empty ``network``.
      - blixard_vm, blixard_vms - an omitted suboption of ``protect`` keeps its value,
        and ``placement`` warns about the rules that it removes by omitting them.
      - blixard_vm, blixard_vms - clones follow ``placement``, and spread like new
        VMs on shared pools.
      - blixard_vm_info - ``spec.user_data`` is null for a VM with user data. As an
        option, the former empty string erased the user data.
      - blixard_vm_migrate, blixard_node, blixard_cluster, blixard_operation_wait,
        blixard_operation_info - ``wait_timeout`` can exceed a day, and defaults to
        a week instead of an hour, which was too short for large guests.
      - blixard_vms - limit ``purge`` to the tenants that the task names, and name
        the deleted and the spared VMs.
      - modules - fail a deletion if an option that limits it, such as ``tenant``
        or ``uuid``, has no value.
      - modules - warn if an empty ``endpoint`` or ``token`` falls back to the environment,
        and fail such a deletion.
      - restore playbook - try a restore in place in check mode before stopping the
        VM.
      - roles - ask the daemon for the node's name, so that upper-case and changed
        host names work.
      - roles - call the daemon of the inventory host, whatever the controller's ``BLIXARD_ENDPOINT``
        is.
      - rolling_migration role - ``blixard_drain_timeout`` and ``blixard_return_timeout``
        default to ``0``, which means no deadline. The deadline of one hour cancelled
        the migrations of large guests.
      - rolling_migration role - detect a new kernel whose version has another Debian
        suffix.
      - verify role - ``blixard_verify_timeout`` also applies to writing and reading
        the test data in a guest.
      - verify role - a refused request gets the remedy of its cause, and each kind
        of network has its own remedy.
      - verify role - the fencing test fails if the watchdog resets the host later
        than a failover allows for.
      - verify role - the table states a finding of several nodes once, and the hosts
        keep the report for support archives.
      - verify role - work with ``ansible_python_interpreter=auto_silent``.
      minor_changes:
      - Add the playbook ``blixard.core.recover_site``, which rebuilds a lost cluster
        and brings its VMs back, or rehearses that.
      - Add the playbook and role ``blixard.core.host_network``, which configure the
        bridges, bonds and VLANs in ``blixard_host_network``. A host rolls back a
        change that is not confirmed.
      - blixard_backup - a restore without ``backup`` uses the newest good backup,
        and returns the reason as ``selection``.
      - blixard_backup - add ``data_lost``, which is needed to delete the best reachable
        copy of an existing VM.
      - blixard_backup - add ``keep_volumes``, and restore a lost volume in place
        with ``state=disk_restored``.
      - blixard_backup - add ``live``, which starts the restored VM while its disks
        are copied.
      - blixard_backup - add ``release``, which deletes a backup under object lock
        once the current lock has ended.
      - blixard_backup_info - a bad backup has the key ``verdict``, and ``default_backup``
        is the newest good backup.
      - blixard_bmc, blixard_notification_target, blixard_backup_schedule - warn if
        an omitted option resets a setting.
      - blixard_ha - ``end_wait`` stops waiting for hosts that are missing since their
        shutdown or an outage of the cluster.
      - blixard_ha_info - returns ``wait_seconds`` for each VM, and ``is_awaited``
        for each node.
      - blixard_image - the option ``catalog`` pulls or refreshes an image of the
        catalogue.
      - blixard_image_info - the option ``catalog`` also returns the entries of the
        catalogue.
      - blixard_member, cluster role - name the VMs that lose high availability with
        a voter.
      - blixard_network - ``gateway``, ``gateway_allow`` and ``gateway_deny`` give
        a VXLAN network outbound access.
      - blixard_notification_target - add ``format`` and ``routing_key`` for Slack,
        Discord, Teams, ntfy, Gotify and PagerDuty.
      - blixard_notification_target - add ``public_headers`` for headers that Ansible
        should not hide.
      - blixard_old_disk, blixard_vm, blixard_vms - add ``data_lost``, without which
        an old disk or a replica is not deleted while it is the best reachable copy
        of its VM.
      - blixard_operation_info - add ``with_offsite``, which also lists the runs of
        off-site copies.
      - blixard_pool - add the options ``ceph_data_pool``, ``ceph_namespace`` and
        ``ceph_secure``.
      - blixard_security_group - accept rules as ``blixard_security_group_info`` returns
        them.
      - blixard_security_group - add ``purge_*`` and ``remove_*`` options for rules
        and allowed addresses.
      - blixard_vm, blixard_vms - ``wait_for`` accepts ``copied``.
      - blixard_vm, blixard_vms - a new VM's missing image, such as ``debian:13``,
        is pulled from the image catalogue.
      - blixard_vm, blixard_vms - accept ``disks`` and ``protect`` as ``blixard_vm_info``
        returns them.
      - blixard_vm, blixard_vms - add ``devices``, which gives a VM PCI or USB devices
        of its host.
      - blixard_vm, blixard_vms - add ``purge_labels`` and ``remove_labels``.
      - blixard_vm, blixard_vms, blixard_backup_schedule - warn if a change leaves
        a VM without a backup schedule.
      - blixard_vm_adopt - add the options ``live`` and ``pool``.
      - blixard_vm_info - return ``status.live_copy``.
      - blixard_vm_info - return ``status.root_disk_lost`` and ``status.lost_volumes``.
      - blixard_vm_info - return each VM's last backup in ``status.backup``, and the
        list ``without_backup_schedule``.
      - blixard_vm_recover - add ``old_disk``, which returns a VM to the disks that
        it left in a failover.
      - blixard_vm_retention - warn about a retention of less than an hour.
      - bootstrap playbook - create ``blixard_networks`` and ``blixard_pools``, and
        initialize ``blixard_backup_stores``.
      - brief callback - print a ``msg`` that is a list of strings as plain lines.
      - live_import - new playbook and role that start a VM of a libvirt or Proxmox
        host while its disks are copied.
      - node role - add ``blixard_iommu`` and ``blixard_virtual_functions``, which
        prepare a host for PCI passthrough.
      - node role - add ``blixard_ntp_servers``, ``blixard_nfs_mounts`` and ``blixard_admins``.
      - node role - allow DNS over TCP and forwarding for the gateways of VXLAN networks
        in nftables, firewalld and ufw.
      - node role - set up time synchronization on hosts that have none. ``blixard_time_sync=false``
        turns this off.
      - recover_site - with ``blixard_recover_live``, the VMs start while their disks
        are restored.
      - restore playbook - name the VM that ``restore_replace`` overwrites.
      - restore_etcd playbook - backups and cleanup are paused after the restore.
        Resume them with ``blixard_restore_pause``.
      - rolling_migration role - drain a host whose guests run in an outdated QEMU
        (``blixard_migrate_outdated``).
      - rolling_migration role - print the plan and the report as lists of lines.
        Check mode saves the plan as the artifact ``blixard_rolling_plan``.
      - rolling_migration role - upgrade the hosts from Debian 12 to 13 with ``blixard_debian_release``.
      - shutdown playbook - new. It stops all guests in reverse start order within
        a time budget, and powers the hosts off.
      release_summary: Site recovery, live restore and import, host networking, gateways,
        an image catalogue, and PCI and USB devices.
      security_fixes:
      - blixard_token - a replacement keeps the lifetime of the old token unless ``ttl``
        is set. It used to never expire.
    fragments:
    - 0.17.0.yml
    - awx-jobs.yml
    - backup-coverage.yml
    - ceph-options.yml
    - device-hosts.yml
    - devices.yml
    - host-network.yml
    - host-setup.yml
    - image-catalog.yml
    - list-edits.yml
    - live-import.yml
    - live-restore.yml
    - lock-release.yml
    - long-migrations.yml
    - lost-disks.yml
    - network-gateway.yml
    - offsite-operations.yml
    - old-disks.yml
    - omitted-options.yml
    - patching.yml
    - power-cuts.yml
    - recover-site.yml
    - recovery-points.yml
    - verify-remedies.yml
    - verify-watchdog-delay.yml
    - webhook-formats.yml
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
    plugins:
      filter:
      - description: Make tasks call the daemon of their own host
        name: host_environment
        namespace: null
      - description: Plan a change of a host's network
        name: host_network_plan
        namespace: null
      - description: Validate NFS mounts and add safe options
        name: nfs_mounts
        namespace: null
    release_date: '2027-01-01'
  0.18.0:
    changes:
      bugfixes:
      - blixard inventory plugin - ``ansible_host`` is never the unreachable address
        on the network ``user``.
      - blixard_backup, blixard_backup_info - with ``tenant``, a restore or a list
        of files no longer chooses another tenant's backup of the same name.
      - blixard_device_class - a serial number that YAML has read as a number causes
        a warning.
      - blixard_vm - the first example creates a VM that SSH can reach, and the Windows
        example needs no image.
      - blixard_vm, blixard_vms - a Talos configuration that is given as a mapping
        no longer gets the ``#cloud-config`` header, which made Talos ignore it. An
        existing VM is reported as changed once.
      - blixard_vm_import - do not send the zeros of an uncompressed archive.
      - blixard_vm_import, blixard_vm_adopt - keep the guest's addresses, SSH host
        keys, passwords and interface names.
      - blixard_vms - ``purge`` with an empty list and no tenant fails if the selector
        matches the VMs of several tenants. It used to delete the VMs of the tenant
        ``default``.
      - blixard_vms - a set no longer takes over a VM that has a key of ``selector``
        with another value.
      - host_network role - keep the IPv6 settings, the names of NICs, and the addresses
        and routes of other programs.
      - host_network role - roll back a difference in addresses, routes or DNS that
        the inventory did not ask for.
      - live_import role - send no zeros, and warn about the snapshots whose revert
        removes the source VM's lock.
      - live_import role - wait for an address by default if the source VM's guest
        agent reports one.
      - node role - in a host shutdown, Ceph from cephadm, WireGuard and similar local
        services stop only after the guests.
      - roles - work with ansible-core before 2.19. The oldest supported version is
        now 2.16.
      - rolling_migration role - ``-e blixard_without_majority=false`` no longer skips
        the quorum checks.
      - rolling_migration role - a host that is worse than before its turn stays cordoned,
        and ends the run.
      - rolling_migration role - a host with Ceph daemons waits until Ceph allows
        them to stop.
      - rolling_migration role - accept ``blixard_health_timeout`` as text, as ``-e
        name=value`` passes it.
      - rolling_migration role - check the quorum again just before each disruptive
        step.
      - rolling_migration role - do not report a host that did not come back as rebooted.
      - rolling_migration role - replicas and high availability recover before the
        next host's turn.
      minor_changes:
      - Add the playbook ``blixard.core.rebuild_cluster``, which rebuilds a cluster
        without Raft logs or a state backup.
      - The playbooks ``molecule_create``, ``molecule_converge``, ``molecule_destroy``
        and ``molecule_prune`` test a role on temporary VMs with Molecule.
      - blixard_backup - ``state=firmware_restored`` restores a lost TPM state or
        lost UEFI variables, and keeps the disks.
      - blixard_image - an image from the catalogue has its requirements in metadata
        keys that begin with ``blixard.``.
      - blixard_node - ``admitted_vms`` exempts VMs from a cordon.
      - blixard_quota - the new limits ``image_size``, ``saved_memory`` and ``devices``.
      - blixard_restore_pause - return the recovery plan as ``plan``.
      - blixard_vm - ``backups_from`` gives the backups and old disks of a transferred
        VM to its new tenant.
      - blixard_vm - a wait for the guest that times out quotes the last lines of
        the serial console.
      - blixard_vm, blixard_vms - ``on_image_change=rebuild`` moves a VM to another
        image.
      - blixard_vm, blixard_vms - ``wait_for`` accepts ``cloud_init``, which fails
        with cloud-init's errors.
      - blixard_vm, blixard_vms - add ``cloud_init_seed``.
      - blixard_vm, blixard_vms - add the option ``video``. Every VM now has a video
        card by default, and ``graphics`` controls only the VNC display.
      - blixard_vm, blixard_vms - an interface on a bridge or VLAN takes ``static_addresses``
        and ``gateways``.
      - blixard_vm_info - return ``status.lost_firmware_state``.
      - blixard_vm_recreate_disk - add ``firmware_state``, which gives up a lost TPM
        state or lost UEFI variables.
      - blixard_vm_snapshot - the option ``max_age`` replaces an old snapshot, or
        refuses to revert to it. Messages name the age of an existing snapshot, and
        a different description causes a warning.
      - brief callback - show tasks whose condition is false only with ``-v``, and
        hide expected errors of commands.
      - host_network role - add the type ``nic``, and the options ``primary``, ``ipv6``
        and ``networkd``.
      - host_network role - convert netplan and the files of hosting providers and
        cloud-init, and list all obstacles.
      - host_network role - show the addresses and routes that a change removes.
      - node role - skip the setup of an unchanged host, and exempt Blixard's services
        from needrestart.
      - node role - with three or more voters, restart a daemon that the quorum needs
        only with ``blixard_without_majority``.
      - recover_site role - a task shows which CA the saved keys install.
      - rolling_migration role - ``blixard_canary`` tests each updated host with temporary
        guests.
      - rolling_migration, node, etcd, relay and host_network roles - hold the cluster's
        maintenance lock during disruptive steps. ``blixard_lock_timeout`` makes a
        second run wait instead of fail.
      - verify role - ``blixard_verify_own_image`` boots an image of the cluster or
        the catalogue on every host.
      release_summary: Safer rolling reboots, VM rebuilds, static addresses, and the
        rebuild of a cluster without a state backup.
    fragments:
    - 0.18.0.yml
    - ceph-wait.yml
    - everyday-vms.yml
    - firmware-state.yml
    - guest-boot.yml
    - health-gate.yml
    - imported-guests.yml
    - maintenance-lock.yml
    - ownership.yml
    - rebuild-cluster.yml
    - recovery-plan.yml
    - role-tests.yml
    - shutdown-order.yml
    - snapshot-age.yml
    - stock-hosts.yml
    - talos.yml
    - video-card.yml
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
    release_date: '2027-01-02'
  0.19.0:
    changes:
      bugfixes:
      - relay - with ansible-core 2.22, an unreachable relay host no longer ends a
        play that has ``any_errors_fatal``.
      - All list options and list variables of roles parse a string, or refuse it.
        Roles read such a string by character.
      - blixard_maintenance_lock - the quorum check counts all hosts of a batch, and
        an ad hoc command needs ``owner``.
      - host_network - ``primary`` stands for an existing bond, and the refusal prints
        the bond's entry.
      - node - do not fail with ``blixard_consensus=etcd``.
      - node - give each host its own UUID in libvirt. Hosts with the same firmware
        UUID could not migrate live.
      - rolling_migration - a command that outlives its task keeps the lock, and prevents
        the next run's reboot.
      - rolling_migration - ask Ceph through ``cephadm shell`` on a host with cephadm's
        daemons.
      - rolling_migration - check mode uses current package lists, and names the packages.
      - rolling_migration - do not reboot a host with unfinished packages or a damaged
        initramfs, and fail if the reason for a reboot remains.
      minor_changes:
      - Add the playbook ``blixard.core.recover``, which examines the hosts after
        a failure, shows a plan, and carries it out after a confirmation.
      - The roles that use the maintenance lock accept ``blixard_lock_owner``.
      - blixard_cluster_info, blixard_node_info - members have ``standby_addresses``.
      - blixard_maintenance_lock - add ``keep_nodes`` and the result ``description``.
        ``ttl`` accepts units.
      - blixard_member - add the option ``replace``. A removal returns ``deleted_vms``
        and ``deleted_volumes``.
      - blixard_network, blixard_network_info - return the nodes with a degraded bond
        or a smaller MTU as ``degraded``.
      - blixard_node - ``all_vms`` also moves the detached volumes.
      - blixard_node - return the routine effects of a drain as ``notes``, and not
        as warnings.
      - blixard_node_health_info - add the option ``inspect_host`` and the scope ``in_service``.
      - blixard_orphaned_disk_info - also list the orphans of a local pool.
      - blixard_pool - warn if the path of a new pool already has the disks of another
        pool.
      - blixard_pool_info - return ``empty`` for each node.
      - blixard_vm - a detached volume on another node moves to the VM that attaches
        it.
      - blixard_vm - an empty ``network_config`` removes the configuration of a VM
        that gets a static address.
      - blixard_vm - warn about new user data, keys, passwords or packages for a guest
        that has booted.
      - blixard_vm, blixard_vms - add ``dhcp_identifier``, which a clone gets as ``mac``.
      - blixard_vm_info - return ``status.rolled_back``.
      - blixard_vm_recover - add the option ``keep_disks``, which accepts disks that
        have gone back in time.
      - blixard_volume - add the option ``node``. A new volume follows its first VM.
      - cluster role - add ``blixard_replace``, with which a reinstalled host takes
        the place of its node.
      - host_network - accept all bond modes, and take over STP timers and Wake-on-LAN.
      - node - accept the traffic of bridged guests in nftables, ufw and iptables
        (``blixard_accept_bridged_traffic``).
      - node role - ``blixard_cluster_addresses`` gives a host a preferred cluster
        address and standby addresses on further networks.
      - node role - add ``blixard_bulk_mib_per_second`` and ``blixard_scratch_dir``.
      - rolling_migration - compare all changed hosts before each disruptive step
        and at the end, including their links, software RAID arrays and failed units.
        Add ``blixard_soak_time``, ``blixard_approved_hosts`` and ``blixard_check_host``.
      release_summary: A playbook that recovers a cluster after a failure, the replacement
        of a member, stricter checks in rolling runs, and modules for unused data
        and for the import of a pool.
      security_fixes:
      - blixard_security_group - a string such as ``protocol=tcp,address=192.0.2.0/24``
        is one rule. It was split into two wider rules.
    fragments:
    - 0.19.0.yml
    - bulk-jobs.yml
    - cluster-addresses.yml
    - guest-networks.yml
    - host-faults.yml
    - list-strings.yml
    - maintenance-lock.yml
    - recover.yml
    - replace-member.yml
    - rollbacks.yml
    - rolling-checks.yml
    - unused-data.yml
    - volume-node.yml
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
    release_date: '2027-01-04'
  0.2.0:
    changes:
      minor_changes:
      - blixard_image - add the option ``url``, which makes the node download the
        image.
      - blixard_vm - CPU and memory changes within ``max_vcpus`` and ``max_memory``
        apply to a running guest.
      - blixard_vm - ``disk`` of an existing VM can grow.
      - blixard_vm - ``nics`` accepts the network ``nat`` and the networks in the
        node's configuration, and can be changed on an existing VM, even while it
        runs.
      - blixard_vm - add ``state=paused`` and the condition ``paused`` of ``wait_for``.
      - blixard_vm - add ``state=restarted``, which restarts the VM each time.
      - blixard_vm - add the condition ``agent`` of ``wait_for``, and ``status.agent_connected``
        to the result.
      - blixard_vm - add the options ``clone_of``, which clones a VM, and ``new_name``,
        which renames a VM.
      - blixard_vm - add the options ``firmware`` and ``graphics``, which select the
        boot firmware and the display.
      - blixard_vm - new options ``disks``, which attaches volumes, and ``cdrom``.
      - blixard_vm_info - addresses come from the guest agent if it is connected.
      - blixard_vm_snapshot - new module that takes, deletes and reverts to snapshots
        of VMs.
      release_summary: Complete VM management on a single host.
    fragments:
    - 0.2.0.yml
    - agent.yml
    - clone.yml
    - disk.yml
    - machine.yml
    - nics.yml
    - power.yml
    - snapshot.yml
    - url.yml
    - volumes.yml
    modules:
    - description: Take, delete and revert to snapshots of a VM
      name: blixard_vm_snapshot
      namespace: ''
    - description: Manage a volume of a Blixard cluster
      name: blixard_volume
      namespace: ''
    release_date: '2026-12-01'
  0.3.0:
    changes:
      release_summary: Support for clusters of several nodes. Any node can be the
        endpoint.
    release_date: '2026-12-17'
  0.4.0:
    changes:
      major_changes:
      - cluster - new role that forms a cluster from hosts that run ``blixardd``.
      - node - new role that installs ``blixardd`` with libvirt and QEMU on a host,
        and keeps both up to date.
      minor_changes:
      - brief - show the tasks of roles without the role prefix, and hide includes
        and role argument validation unless ``-v`` is given.
      - endpoint - accept ``ssh://user@host``, which connects to a node's Unix socket
        through ssh, and skip endpoints that only other clients support.
      release_summary: The modules accept the endpoint lists of other clients, and
        new roles form a cluster from bare hosts.
    fragments:
    - 0.4.0.yml
    - addresses.yml
    - bootstrap-roles.yml
    - brief-roles.yml
    objects:
      role:
      - description: Form a cluster from hosts that run blixardd
        name: cluster
        namespace: null
      - description: Install blixardd and its dependencies on a host
        name: node
        namespace: null
    release_date: '2026-12-22'
  0.5.0:
    changes:
      minor_changes:
      - blixard_image - ``replicas``, ``pinned`` and ``prefetched`` select the nodes
        that store an image. The module waits for the replicas and returns the bytes
        that each node sent.
      - blixard_image - ``state=present`` needs no source for an existing image.
      - blixard_vm - ``node`` selects the node of a VM. The image is transferred to
        that node.
      release_summary: Images are copied to nodes before VMs need them, and VMs can
        be placed on a node.
    fragments:
    - 0.5.0.yml
    - image-copies.yml
    release_date: '2026-12-22'
  0.6.0:
    changes:
      bugfixes:
      - All modules - with ansible-core 2.22, a play no longer begins with a deprecation
        warning.
      - blixard_vm, blixard_vm_snapshot - check mode warns instead of failing if an
        image, volume or VM is missing, because an earlier task may create it.
      - modules and inventory plugin - an empty environment variable such as ``BLIXARD_ENDPOINT``,
        as AWX passes it, is treated as not set.
      minor_changes:
      - blixard_image - for a new name or version, always read the source and compare
        it with ``sha256``.
      - blixard_vm - ``user_data`` and ``network_config`` can be mappings. Previously,
        a mapping reached the guest in Python syntax.
      - blixard_vm - ``user_data`` can be changed on an existing VM, and applies at
        the next first boot.
      - blixard_vm - warn about data that cloud-init cannot parse, and about an address
        that two VMs share.
      - modules - warn if a string option receives another type, such as ``version=13.10``
        without quotes, and show the resulting string.
      - node role - install the tested versions of Blixard's dependencies.
      release_summary: Cloud-init data can be given as mappings, and data that a guest
        could not parse causes a warning.
    fragments:
    - check-mode.yml
    - empty-variables.yml
    - release.yml
    - tested-versions.yml
    - texts.yml
    plugins:
      inventory:
      - description: Use the VMs of a Blixard cluster as inventory hosts
        name: blixard
        namespace: null
    release_date: '2026-12-23'
  0.7.0:
    changes:
      minor_changes:
      - blixard_vm - ``address`` sets the DHCP address of an interface on the network
        ``nat``.
      - blixard_vm - ``autostart``, ``autostart_order`` and ``autostart_delay`` control
        whether and when a VM starts after its host has booted.
      - blixard_vm - ``new_tenant`` transfers a VM and its volumes to another tenant.
      - node role - install the libvirt hook that prevents starting a VM that another
        node may be running, and open port 7004.
      release_summary: Live migration of VMs between nodes, and transfer of VMs between
        tenants.
    fragments:
    - addresses.yml
    - release.yml
    modules:
    - description: Migrate a VM to another node
      name: blixard_vm_migrate
      namespace: ''
    release_date: '2026-12-23'
  0.8.0:
    changes:
      major_changes:
      - rolling_migration - new role and playbook that upgrade and reboot hosts in
        sequence while their VMs keep running.
      - rolling_upgrade - new playbook that installs another version of Blixard on
        one host at a time.
      minor_changes:
      - blixard_vm - ``node`` sets the home node of a VM. An existing VM migrates
        to that node, unless the node is cordoned or unreachable, which ``away`` in
        the result reports.
      - blixard_vm - ``placement`` sets affinity, anti-affinity and node label rules.
      - blixard_vm - check mode reports the node selected for a new VM, and why each
        other node was not selected.
      release_summary: VM placement rules, node drains, and rolling upgrades and reboots
        of hosts.
    fragments:
    - rolling.yml
    - summary-0.8.0.yml
    modules:
    - description: Cordon, drain or activate a node
      name: blixard_node
      namespace: ''
    - description: List the nodes of a Blixard cluster
      name: blixard_node_info
      namespace: ''
    - description: List the operations of a Blixard cluster
      name: blixard_operation_info
      namespace: ''
    release_date: '2026-12-23'
  0.9.0:
    changes:
      bugfixes:
      - blixard inventory plugin - ``ca_file`` and a cache directory are relative
        to the inventory file.
      - blixard inventory plugin - the cache is no longer used after the endpoint,
        token or filters have changed.
      - blixard_image - an HTML page, an archive or an encrypted volume is no longer
        mistaken for a raw disk.
      - blixard_image - the error for a missing ``path`` names the host that was searched.
      - blixard_vm - a task that detaches a volume waits until the volume is free.
      - blixard_vm - an unquoted, all-digit MAC address that begins with 60 or more
        is no longer misread as another address.
      - blixard_vm, blixard_policy - a byte order mark before ``user_data``, ``network_config``
        or ``text`` is dropped.
      - blixard_vm, blixard_vms - if the guest powered itself off, ``state=stopped``
        updates the desired state and reports a change once.
      - modules - an unknown option is reported as an unsupported parameter.
      - node role - a relative ``blixard_wheel`` or ``blixard_wheelhouse`` is also
        searched in the current directory. Previously, playbooks that were run by
        name did not find the file there.
      minor_changes:
      - Add ``extensions/audit/event_query.yml`` for indirect node counting in AWX.
      - Add guides for a first cluster, routine operations and a host failure.
      - Add the event source ``blixard.core.events`` and the rulebook ``blixard.core.drain_failed_disk``.
      - Add the playbook ``blixard.core.restore_etcd``, which restores the etcd that
        the roles have set up from a backup.
      - The collection declares its execution environment dependency, an SSH client.
      - The playbooks ``blixard.core.bootstrap``, ``blixard.core.image_rollout`` and
        ``blixard.core.remove_node`` run by name, without a checkout.
      - blixard inventory plugin - ``guest_connection`` connects to VMs through their
        guest agent.
      - blixard inventory plugin - ``include`` adds the cluster's nodes as hosts,
        in the group ``blixard``.
      - blixard inventory plugin - an expired cache is used while the cluster is unreachable
        (``cache_stale_timeout``).
      - blixard inventory plugin - options can be templates, and an unknown option
        causes a warning.
      - blixard_image - ``checksum`` accepts a SHA-256 or SHA-512 checksum, a line
        of ``SHA256SUMS``, or the path or URL of such a file.
      - blixard_image - ``controller_path`` uploads a file from the controller, also
        in a play on the nodes.
      - blixard_image - ``url_username``, ``url_password`` and ``url_headers`` log
        in to the server of ``url``.
      - blixard_image - accept compressed disks, disks in tar, zip or OVA archives,
        and the formats vmdk, vdi, vhd and vhdx.
      - blixard_image - an interrupted upload or download resumes on the next run.
      - blixard_vm - ``wait_for`` accepts ``detached``.
      - blixard_vm - check mode returns the planned ``vm`` and ``node`` of a new VM.
      - blixard_vm, blixard_vms - ``clone_of`` accepts a VM that is running or has
        volumes or snapshots, and ``from_snapshot`` selects a snapshot to clone.
      - blixard_vm, blixard_vms - ``forwards`` forwards host ports to an interface
        on the network ``nat``.
      - blixard_vm, blixard_vms - ``os``, ``disk_bus``, ``nic_model``, ``clock``,
        ``tpm``, ``secure_boot``, ``hyperv`` and ``drivers`` give a VM the hardware
        that Windows needs.
      - blixard_vm, blixard_vms - ``ssh_keys``, ``password`` and ``packages`` generate
        the corresponding user data. The password is hashed on the controller.
      - cluster role - the entry point ``remove`` also removes the node's member from
        the etcd that the roles have set up.
      - cluster role - the entry point ``remove`` drains a node and removes it from
        the cluster.
      - modules - ``msg`` names the option instead of the API's field. ``error.field``
        is unchanged.
      - modules - ``wait_timeout`` and other options in seconds accept a duration
        such as ``1h 30m``.
      - modules - accept sizes such as ``2G`` or ``2Gi``, MAC addresses with upper-case
        letters or hyphens, and endpoints written as ``HTTPS://``, ``unix:/PATH``
        or with an IPv6 address without brackets.
      - modules - an empty string counts as not set. The notes of each module list
        the exceptions.
      - modules - warn about a value that is enclosed in typographic quotes.
      - 'node role - ``blixard_consensus: etcd`` sets up Debian''s etcd through the
        new role ``blixard.core.etcd``, with TLS, compaction and backups.'
      - node role - installs ``swtpm`` and ``swtpm-tools``, for VMs with a TPM.
      - node role - refuse to change the consensus engine of a host that already has
        a log.
      - rolling_migration role - a host that runs an etcd member is processed only
        when etcd keeps its quorum without that member.
      release_summary: Modules for all cluster tasks, a connection through the guest
        agent, an event source, playbooks that run by name, and support for more image
        formats and value notations.
    fragments:
    - copies.yml
    - etcd.yml
    - hardware.yml
    - modules.yml
    - playbooks-and-guides.yml
    - plugins.yml
    - published-images.yml
    - summary.yml
    - values.yml
    modules:
    - description: Read and verify the audit log of a Blixard cluster
      name: blixard_audit_info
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
    - description: Cancel or resolve an operation of a Blixard cluster
      name: blixard_operation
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
    plugins:
      connection:
      - description: Run tasks in a Blixard VM through its guest agent
        name: guest
        namespace: null
      lookup:
      - description: Read VMs, nodes, images and volumes of a Blixard cluster
        name: blixard
        namespace: null
    release_date: '2026-12-25'
