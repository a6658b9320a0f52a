ancestor: null
releases:
  0.1.0:
    changes:
      release_summary: The first release.
    fragments:
    - 0.1.0.yml
    modules:
    - description: Manage one image of a Blixard cluster
      name: blixard_image
      namespace: ''
    - description: List images of a Blixard cluster
      name: blixard_image_info
      namespace: ''
    - description: Manage one virtual machine of a Blixard cluster
      name: blixard_vm
      namespace: ''
    - description: List virtual machines of a Blixard cluster
      name: blixard_vm_info
      namespace: ''
    plugins:
      callback:
      - description: One line a task, with what it did
        name: brief
        namespace: null
    release_date: '2026-11-23'
  0.10.0:
    changes:
      minor_changes:
      - The playbook ``blixard.core.backup`` backs up the VMs that have no recent
        backup, and ``blixard.core.restore`` makes a VM of a backup.
      - blixard_cluster_info - ``old_disks`` and ``old_disk_bytes`` count what recovered
        VMs have left on their old hosts.
      - blixard_vm, blixard_vms - ``protect`` keeps copies of a VM's disks on other
        nodes, and ``status.protection`` of each VM says how old they are.
      - node role - lets the daemon write to the stores in ``backup.stores`` of ``blixard_settings``,
        also below ``/var/backups``, ``/home`` and ``/opt``.
      release_summary: Backups of running VMs, by hand and by schedules, and copies
        of VMs on other nodes to recover them from.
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
    - description: Manage a schedule of backups in a Blixard cluster
      name: blixard_backup_schedule
      namespace: ''
    - description: Start a VM of a failed Blixard node from its copy
      name: blixard_vm_recover
      namespace: ''
    release_date: '2026-12-26'
  0.2.0:
    changes:
      minor_changes:
      - blixard_image - images can be fetched by the node from a URL with the new
        option ``url``.
      - blixard_vm - ``disk`` of an existing VM can grow.
      - blixard_vm - ``firmware`` and ``graphics`` choose how a VM boots and whether
        it has a screen.
      - blixard_vm - ``nics`` can name the network ``nat`` and those of the node's
        configuration, and can change on an existing VM, also while it runs.
      - blixard_vm - add ``state=paused`` and the condition ``paused`` of ``wait_for``.
      - blixard_vm - add ``state=restarted``, which restarts the VM each time.
      - blixard_vm - add the condition ``agent`` of ``wait_for``, and ``status.agent_connected``
        to the result.
      - blixard_vm - new options ``disks``, which attaches volumes, and ``cdrom``.
      - blixard_vm - options ``clone_of``, which makes a VM like another with a copy
        of its disk, and ``new_name``, which renames one.
      - blixard_vm - within ``max_vcpus`` and ``max_memory`` a running guest takes
        up changed sizes.
      - blixard_vm_info - addresses are those that the guest's agent tells, where
        one is connected.
      - blixard_vm_snapshot - new module that takes, deletes and goes back to snapshots
        of VMs.
      release_summary: One node that one can trust. Everything a VM can do on a single
        host.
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
    - description: Take, delete and go back to snapshots of a VM
      name: blixard_vm_snapshot
      namespace: ''
    - description: Manage one volume of a Blixard cluster
      name: blixard_volume
      namespace: ''
    release_date: '2026-12-01'
  0.3.0:
    changes:
      release_summary: Works with clusters of several nodes; any of them can be the
        endpoint.
    release_date: '2026-12-17'
  0.4.0:
    changes:
      major_changes:
      - cluster - new role that makes one cluster of hosts with ``blixardd``.
      - node - new role that installs ``blixardd`` with libvirt and QEMU on a host,
        and keeps both up to date.
      minor_changes:
      - brief - tasks of roles stand under their own name, and what is included or
        passes a role's check of its arguments has no line of its own without ``-v``.
      - endpoint - takes ``ssh://user@host``, which reaches a node's Unix socket by
        the command ssh, and passes over addresses that only other clients of the
        cluster understand.
      release_summary: Addresses of the other clients are taken too, and roles make
        a cluster of bare hosts.
    fragments:
    - 0.4.0.yml
    - addresses.yml
    - bootstrap-roles.yml
    - brief-roles.yml
    objects:
      role:
      - description: Make one cluster of hosts that run blixardd
        name: cluster
        namespace: null
      - description: Install blixardd on a host, with what it needs
        name: node
        namespace: null
    release_date: '2026-12-22'
  0.5.0:
    changes:
      minor_changes:
      - blixard_image - ``state=present`` needs no source for an image that is there.
      - blixard_image - says with ``replicas``, ``pinned`` and ``prefetched`` on which
        nodes an image is to be, waits until it is there, and returns who sent how
        much of it.
      - blixard_vm - ``node`` says where a VM has to be. Its image is fetched there.
      release_summary: Images are copied to nodes before VMs need them, and VMs can
        be placed on a node.
    fragments:
    - 0.5.0.yml
    - image-copies.yml
    release_date: '2026-12-22'
  0.6.0:
    changes:
      bugfixes:
      - All modules - with ansible-core 2.22 a play no longer begins with a deprecation
        warning.
      - blixard_vm, blixard_vm_snapshot - check mode no longer fails where a task
        before would have brought the image, volume or VM that is missing; it warns.
      - modules and inventory plugin - an empty variable such as ``BLIXARD_ENDPOINT``
        is an unset one, as AWX passes them.
      minor_changes:
      - blixard_image - reads the source of a new name or version whatever ``sha256``
        says, and compares it.
      - blixard_vm - ``user_data`` and ``network_config`` can be mappings; they reached
        the guest as Python text.
      - blixard_vm - ``user_data`` can change on an existing VM, for the next first
        boot.
      - blixard_vm - warns of texts that cloud-init in the guest cannot read, and
        of an address that two VMs have.
      - modules - warn where a text option is given something else, with the text
        that was understood, as for ``version=13.10`` without quotes.
      - node role - Blixard's dependencies are installed in the versions that were
        tested with it.
      release_summary: Mappings are taken for a guest's texts, and what a guest could
        not read is warned of.
    fragments:
    - check-mode.yml
    - empty-variables.yml
    - release.yml
    - tested-versions.yml
    - texts.yml
    plugins:
      inventory:
      - description: VMs of a Blixard cluster as hosts
        name: blixard
        namespace: null
    release_date: '2026-12-23'
  0.7.0:
    changes:
      minor_changes:
      - blixard_vm - ``address`` of an interface on network ``nat`` is the one that
        its guest gets by DHCP.
      - blixard_vm - ``autostart``, ``autostart_order`` and ``autostart_delay`` say
        whether a VM starts after its host has booted.
      - blixard_vm - ``new_tenant`` moves a VM with its volumes to another tenant.
      - node role - installs libvirt's hook, which keeps it from starting a VM that
        another node may run, and opens port 7004.
      release_summary: VMs move between nodes while they run, and go to other tenants.
    fragments:
    - addresses.yml
    - release.yml
    modules:
    - description: Move a VM to another node
      name: blixard_vm_migrate
      namespace: ''
    release_date: '2026-12-23'
  0.8.0:
    changes:
      major_changes:
      - rolling_migration - new role, and playbook of the same name, that upgrades
        and reboots hosts in turn while their VMs run on.
      - rolling_upgrade - new playbook that gives the hosts another version of Blixard,
        one after another.
      minor_changes:
      - blixard_vm - ``node`` is the home of a VM. One that exists moves there, unless
        its home takes no VMs or does not answer; ``away`` in the result says so.
      - blixard_vm - ``placement`` says which VMs are apart or together, and which
        labels their nodes have.
      - blixard_vm - check mode says which node a new VM gets, and what speaks against
        each other one.
      release_summary: VMs go to the nodes that they are to be on, and hosts are emptied,
        upgraded and rebooted in turn.
    fragments:
    - rolling.yml
    - summary-0.8.0.yml
    modules:
    - description: Empty a node, and have it take VMs again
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
        taken for a raw disk.
      - blixard_image - the error for a missing ``path`` names the machine that was
        searched.
      - blixard_vm - a task that detaches a volume waits until the volume is free.
      - blixard_vm - an unquoted MAC address of digits that begins with 60 or more
        is no longer taken for another one.
      - blixard_vm, blixard_policy - a byte order mark before ``user_data``, ``network_config``
        or ``text`` is dropped.
      - blixard_vm, blixard_vms - ``state=stopped`` is recorded, and reported as a
        change once, where the guest went off by itself.
      - modules - an unknown option is reported as an unsupported parameter.
      - node role - a relative ``blixard_wheel`` or ``blixard_wheelhouse`` is also
        looked for in the current directory. Playbooks that were run by name did not
        find it there.
      minor_changes:
      - Add ``extensions/audit/event_query.yml`` for indirect node counting in AWX.
      - Add the event source ``blixard.core.events`` and the rulebook ``blixard.core.drain_failed_disk``.
      - The collection declares what an execution environment needs for it, which
        is an SSH client.
      - The documentation has guides for a first cluster, routine work and a lost
        host.
      - The playbook ``blixard.core.restore_etcd`` puts that etcd back to a backup.
      - The playbooks ``blixard.core.bootstrap``, ``blixard.core.image_rollout`` and
        ``blixard.core.remove_node`` run by name, without a checkout.
      - blixard inventory plugin - ``guest_connection`` has VMs reached through their
        guest agent.
      - blixard inventory plugin - ``include`` adds the cluster's nodes as hosts,
        in the group ``blixard``.
      - blixard inventory plugin - an expired cache is used while the cluster does
        not answer (``cache_stale_timeout``).
      - blixard inventory plugin - options may be templates, and an unknown option
        gets a warning.
      - blixard_image - ``checksum`` takes a SHA-256 or SHA-512, a line or a file
        of ``SHA256SUMS``, or the address of one.
      - blixard_image - ``controller_path`` uploads a file from the controller, also
        in a play on the nodes.
      - blixard_image - ``url_username``, ``url_password`` and ``url_headers`` log
        in to the server of ``url``.
      - blixard_image - an interrupted upload or download goes on in the next run.
      - blixard_image - takes disks as they are published, compressed, in tar, zip
        or OVA, and as vmdk, vdi, vhd or vhdx.
      - blixard_vm - ``wait_for`` accepts ``detached``.
      - blixard_vm - check mode returns the planned ``vm`` and ``node`` of a new VM.
      - blixard_vm, blixard_vms - ``clone_of`` takes a VM that runs or has volumes
        or snapshots, and ``from_snapshot`` names one of these.
      - blixard_vm, blixard_vms - ``forwards`` of an interface on network ``nat``
        lead ports of the host to the guest.
      - blixard_vm, blixard_vms - ``os``, ``disk_bus``, ``nic_model``, ``clock``,
        ``tpm``, ``secure_boot``, ``hyperv`` and ``drivers`` give a VM the hardware
        that Windows needs.
      - blixard_vm, blixard_vms - ``ssh_keys``, ``password`` and ``packages`` write
        the user-data for them. The password is hashed on the controller.
      - cluster role - the entry point ``remove`` empties a node and removes it from
        the cluster.
      - cluster role - the entry point ``remove`` takes the node's member out of that
        etcd.
      - modules - ``msg`` names the option instead of the API's field. ``error.field``
        is unchanged.
      - modules - ``wait_timeout`` and the other options that count seconds take a
        duration such as ``1h 30m``.
      - modules - a value that has kept typographic quotes is warned of.
      - modules - an empty string counts as not set. The notes of each module list
        the exceptions.
      - modules - sizes may be written ``2G`` or ``2Gi``, MAC addresses with capitals
        or hyphens, and endpoints as ``HTTPS://``, ``unix:/PATH`` or with an IPv6
        address without brackets.
      - 'node role - ``blixard_consensus: etcd`` sets up Debian''s etcd by the new
        role ``blixard.core.etcd``, with TLS, compaction and backups.'
      - node role - installs ``swtpm`` and ``swtpm-tools``, for VMs with a TPM.
      - node role - it refuses to give a host another engine than the one that has
        its log.
      - rolling_migration role - a host with a member of that etcd is taken only when
        etcd can do without it.
      release_summary: Modules for all that playbooks do with a cluster, a connection
        through the guest agent, an event source, playbooks by name, and images and
        values as people have them.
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
    - description: Write the state of a Blixard cluster to a file
      name: blixard_cluster_backup
      namespace: ''
    - description: Show the status and settings of a Blixard cluster
      name: blixard_cluster_info
      namespace: ''
    - description: List the libvirt domains that a Blixard node could adopt
      name: blixard_domain_info
      namespace: ''
    - description: Write an image of a Blixard cluster to a file
      name: blixard_image_export
      namespace: ''
    - description: Set the role of a node in a Blixard cluster, or remove it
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
    - description: Make a virtual machine of a libvirt domain in a Blixard cluster
      name: blixard_vm_adopt
      namespace: ''
    - description: Copy a file to or from a virtual machine of a Blixard cluster
      name: blixard_vm_copy
      namespace: ''
    - description: Run a program in a virtual machine of a Blixard cluster
      name: blixard_vm_exec
      namespace: ''
    - description: Write a virtual machine of a Blixard cluster to an archive
      name: blixard_vm_export
      namespace: ''
    - description: Make a virtual machine of an archive in a Blixard cluster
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
      - description: Set up Debian's etcd for the log of a Blixard cluster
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
