---
argument_specs:
  main:
    short_description: Install blixardd and its dependencies on a host
    version_added: 0.4.0
    author: Blixard contributors (!UNKNOWN)
    description:
      - Installs libvirt and QEMU from the distribution, and installs the daemon from its Debian
        package or from a wheel. A wheel gets a dedicated virtual environment, C(/opt/blixard/VERSION),
        and C(/opt/blixard/current) links to the active version.
      - A host that is up to date is not changed. If the version or the settings change, the daemons
        restart one host at a time. Guests keep running.
    options:
      blixard_deb:
        description:
          - Path of Blixard's Debian package on the controller, as built by C(scripts/build-release).
          - Either this variable or O(blixard_wheel) is required. If both are set, the package is used.
          - The package contains all Python dependencies, and takes over an installation from a wheel.
          - A relative path is searched next to the playbook, then in the current directory.
        type: str
        default: ""
        version_added: 0.15.0
      blixard_wheel:
        description:
          - Path of Blixard's wheel on the controller, as built by C(pip wheel --no-deps .).
          - A relative path is searched next to the playbook, then in the current directory.
        type: path
      blixard_wheelhouse:
        description:
          - Path of a tar archive on the controller that contains the wheels of Blixard's
            dependencies. Use this for hosts that cannot reach a package index.
          - By default, pip downloads the dependencies from the host's package index.
        type: str
        default: ""
      blixard_index_url:
        description: >-
          URL of the package index for the dependencies, if the host's pip configuration does not
          set one.
        type: str
        default: ""
      blixard_joint_upgrade:
        description:
          - Let the playbook C(blixard.core.rolling_upgrade) upgrade a cluster from before 0.19.0, which is otherwise
            refused. The playbook disarms high availability, stops all daemons, and starts them with the new version.
          - Guests keep running, but the API and high availability pause.
          - The variable has no effect in other playbooks, or on a cluster that can be upgraded one host at a time.
        type: bool
        default: false
      blixard_settings:
        description:
          - Content of C(/etc/blixard/blixard.toml), with one dictionary per TOML table.
          - The daemon validates the new file before it replaces the old file.
        type: dict
        default: {}
      blixard_consensus:
        description:
          - The consensus engine that stores the cluster's log. It must be the same on all hosts and
            cannot be changed later.
          - V(raft) is the daemon's built-in engine. V(etcd) sets up Debian's etcd with the role
            C(blixard.core.etcd), and also opens ports 2379 and 2380.
          - To use an existing etcd, keep the default and configure that etcd in
            O(blixard_settings).
        type: str
        choices: [raft, etcd]
        default: raft
        version_added: 0.9.0
      blixard_cluster_addresses:
        description:
          - The IP addresses of this host at which other nodes reach it, one for each network and at most four.
            The first is preferred, and the others are standby addresses. Set this for each host.
          - The role derives C(cluster.advertise_address) and C(cluster.standby_addresses) from the list, and restarts
            one daemon at a time after a change. With an empty list, the daemon detects one address.
        type: list
        elements: str
        default: []
        version_added: 0.19.0
      blixard_witness:
        description:
          - Set the host up as a witness, which votes but runs no VMs. Two hosts and a witness keep
            their quorum when one of the three fails.
          - The role then installs O(blixard_witness_packages) instead of O(blixard_packages).
          - Set this in the inventory, because the role C(blixard.core.cluster) reads it too. To
            change it, first remove the host from its cluster.
        type: bool
        default: false
        version_added: 0.12.0
      blixard_without_majority:
        description:
          - Restart a daemon even if other voters are down, so that the cluster has no quorum during the restart.
          - Not needed with one or two voters, or on a host that reaches no quorum.
        type: bool
        default: false
        version_added: 0.18.0
      blixard_guard:
        description:
          - Run C(blixard-guard.service), which fences this host's highly available guests when the
            node loses its lease. A VM cannot have high availability on a host without the guard.
          - The guard does nothing until a VM on the host has high availability.
        type: bool
        default: true
        version_added: 0.12.0
      blixard_watchdog_module:
        description:
          - The kernel module to load if the host has no watchdog device when the guard starts.
          - V(softdog) is the kernel's software watchdog, and works on every host. A hardware watchdog,
            such as V(ipmi_watchdog) or V(iTCO_wdt), also resets a host whose kernel has hung.
          - An empty value loads no module. The setting C(ha.watchdog) names the device.
        type: str
        default: softdog
        version_added: 0.12.0
      blixard_iommu:
        description:
          - Turn the IOMMU on at the next boot, so that guests can have PCI devices. The role does not reboot the host.
          - V(false) leaves the kernel options as they are.
        type: bool
        default: false
        version_added: 0.17.0
      blixard_virtual_functions:
        description:
          - The number of SR-IOV virtual functions for each network interface, by the interface's name.
            Implies O(blixard_iommu=true).
          - The functions are created at once and at each boot. Changing or removing a number takes effect at
            the next boot.
        type: dict
        default: {}
        version_added: 0.17.0
      blixard_fence_agents:
        description:
          - Install the fence agents for Redfish and IPMI. Every voter needs them if any node has a
            BMC; see M(blixard.core.blixard_bmc).
        type: bool
        default: false
        version_added: 0.12.0
      blixard_ceph:
        description:
          - Install Ceph's client programs and QEMU's RBD driver. Every node of an RBD pool needs them; see
            M(blixard.core.blixard_pool).
        type: bool
        default: false
        version_added: 0.16.0
      blixard_relay_hosts:
        description:
          - The inventory hosts that run a relay, set up by the role C(blixard.core.relay). The first
            host is this node's home relay, and up to three more are its fallback relays.
          - The role copies the relays' CA certificates and a token from these hosts.
          - The default is the group C(blixard_relay). Without that group, the node uses no relay.
        type: list
        elements: str
        default: "{{ groups.blixard_relay | default([]) }}"
        version_added: 0.12.0
      blixard_relay_urls:
        description:
          - The URLs of this node's relays, starting with the home relay. With an empty list, the node
            uses no relay.
          - By default, each URL is built from the inventory variables C(blixard_relay_names) and
            C(blixard_relay_port) of a host in O(blixard_relay_hosts).
        type: list
        elements: str
        default: "{{ blixard_relay_host_urls }}"
        version_added: 0.12.0
      blixard_relay_token:
        description: >-
          The access token for O(blixard_relay_urls), if O(blixard_relay_hosts) is empty. Keep it in
          Ansible Vault.
        type: str
        default: ""
        version_added: 0.12.0
      blixard_relay_ca:
        description: >-
          The CA certificates for O(blixard_relay_urls) as PEM text, if O(blixard_relay_hosts) is
          empty. A relay with a certificate from a public CA needs none.
        type: str
        default: ""
        version_added: 0.12.0
      blixard_tls_certificate:
        description: >-
          A certificate chain that browsers trust, as PEM text. The web UI presents it for the
          certificate's DNS names. A renewed certificate needs no restart.
        type: str
        default: ""
        version_added: 0.12.0
      blixard_tls_key:
        description: >-
          The private key of O(blixard_tls_certificate) as PEM text. Keep it in Ansible Vault.
        type: str
        default: ""
        version_added: 0.12.0
      blixard_oidc_issuer:
        description: >-
          The issuer URL of the OpenID Connect provider for single sign-on to the web UI. Set the
          claims, the scopes and the button's label in the table C(oidc) of O(blixard_settings).
        type: str
        default: ""
        version_added: 0.12.0
      blixard_oidc_client_id:
        description: >-
          The cluster's client ID at O(blixard_oidc_issuer).
        type: str
        default: ""
        version_added: 0.12.0
      blixard_oidc_client_secret:
        description: >-
          The secret of O(blixard_oidc_client_id), unless it is a public client. Keep it in Ansible
          Vault.
        type: str
        default: ""
        version_added: 0.12.0
      blixard_oidc_ca:
        description: >-
          The CA certificates for O(blixard_oidc_issuer) as PEM text. A provider with a certificate
          from a public CA needs none.
        type: str
        default: ""
        version_added: 0.12.0
      blixard_oidc_groups:
        description: >-
          The access of each group, as C(GROUP=ROLE) or C(GROUP=ROLE:TENANT). The first entry that
          matches a group of the user determines the role.
        type: list
        elements: str
        default: []
        version_added: 0.12.0
      blixard_admins:
        description:
          - Existing accounts of the host to add to the group C(blixard). They can then administer the cluster
            without sudo, also through an C(ssh://) endpoint. The role removes no account from the group.
        type: list
        elements: str
        default: []
        version_added: 0.17.0
      blixard_time_sync:
        description:
          - If nothing synchronizes the host's clock, start the installed time service, or else install
            systemd-timesyncd. Containers and masked services are left alone.
        type: bool
        default: true
        version_added: 0.17.0
      blixard_ntp_servers:
        description: The time servers for systemd-timesyncd. By default, the distribution's servers are used.
        type: list
        elements: str
        default: []
        version_added: 0.17.0
      blixard_nfs_mounts:
        description:
          - NFS exports to mount and to add to C(/etc/fstab), with options that are safe for failover.
          - The role never unmounts a file system. A witness mounts nothing.
        type: list
        elements: dict
        default: []
        version_added: 0.17.0
        options:
          src:
            description: The export, as C(SERVER:/PATH).
            type: str
            required: true
          path:
            description: The mount point, which must contain no files.
            type: str
            required: true
          options:
            description: Additional mount options, such as V(nconnect=4). Unsafe options are refused.
            type: list
            elements: str
      blixard_networks: &networks
        description:
          - The cluster's networks. Each entry has the options of M(blixard.core.blixard_network).
          - The entry point C(main) opens UDP port 4789 for VXLAN networks, and C(resources) creates the networks.
        type: list
        elements: dict
        default: []
        version_added: 0.17.0
      blixard_pools: &pools
        description:
          - The cluster's storage pools. Each entry has the options of M(blixard.core.blixard_pool).
          - The entry point C(main) installs Ceph's client for RBD pools, and C(resources) creates the pools.
        type: list
        elements: dict
        default: []
        version_added: 0.17.0
      blixard_backup_stores: &backup_stores
        description:
          - The directory of each backup store, by the store's name. The directory's parent must exist.
          - The entry point C(main) adds the stores to C(backup.stores), and C(resources) initializes each store
            once. A store is encrypted only if C(blixard_backup_keys) has its key at that time.
        type: dict
        default: {}
        version_added: 0.17.0
      blixard_bulk_mib_per_second:
        description:
          - The rate limit in MiB/s that a node's backups, restores, clones, disk moves and replication share.
            Sets C(bulk.max_mib_per_second). V(0) means no limit.
        type: int
        default: 0
        version_added: 0.19.0
      blixard_scratch_dir:
        description:
          - The directory for the blocks that guests overwrite before a backup or replication has read them.
            The role creates the directory, and sets C(bulk.scratch_dir).
          - If empty, the blocks are kept in C(/var/lib/libvirt/qemu).
        type: str
        default: ""
        version_added: 0.19.0
      blixard_backup_keys:
        description:
          - The key of each encrypted backup store, by the store's name in C(backup.stores). A key is
            the content of a file from C(blixard vm backup keygen). Keep the keys in Ansible Vault.
          - The role writes the keys to C(/etc/blixard/backup-keys), and sets C(backup.keys). A key
            file that the role replaces is kept next to the new file. A witness gets no key.
        type: dict
        default: {}
        version_added: 0.13.0
      blixard_backup_buckets:
        description:
          - The S3 buckets for off-site copies, by name. Each has the keys C(endpoint), C(bucket),
            C(access_key_id) and C(secret_access_key), and optionally C(prefix), C(region),
            C(ca_file), C(storage_class) and C(proxy). Keep the credentials in Ansible Vault.
          - The role writes the bucket files to C(/etc/blixard/backup-buckets), and sets
            C(backup.buckets). A witness gets no bucket.
        type: dict
        default: {}
        version_added: 0.16.0
      blixard_firewall:
        description:
          - The firewall in which to open the ports.
          - V(auto) uses firewalld or nftables, whichever is running, and ufw if it is enabled. The role
            never enables a firewall.
        type: str
        choices: [auto, firewalld, nftables, ufw, none]
        default: auto
      blixard_nftables_chain:
        description: With nftables, the chain in C(/etc/nftables.conf) that filters incoming traffic.
        type: str
        default: inet filter input
      blixard_nftables_forward_chain:
        description:
          - With nftables, the chain that filters forwarded traffic. If the chain exists, the role lets
            the traffic of VXLAN gateways pass. An empty string leaves forwarding alone.
        type: str
        default: inet filter forward
        version_added: 0.17.0
      blixard_accept_bridged_traffic:
        description:
          - Whether nftables, ufw and iptables accept the traffic across the bridges in C(blixard_networks),
            C(blixard_host_network) and C(blixard_settings). That traffic passes the forward chain if the kernel module
            C(br_netfilter) is loaded, as it is with Docker.
          - Set V(false) if that chain filters the guests on purpose.
        type: bool
        default: true
        version_added: 0.19.0
      blixard_ports:
        description: The TCP ports that clients and other nodes connect to.
        type: list
        elements: int
        default: [7001, 7002, 7003, 7004, 8001]
      blixard_udp_ports:
        description: >-
          The UDP ports for QUIC, which the daemon serves if C(transport.mode) enables it. Add 4789 for VXLAN networks
          that are not in O(blixard_networks).
        type: list
        elements: int
        default: [7002]
      blixard_witness_packages:
        description: The distribution's packages that a witness needs.
        type: list
        elements: str
        default: [ca-certificates, logrotate, python3-venv]
        version_added: 0.12.0
      blixard_packages:
        description: The distribution's packages that a node needs.
        type: list
        elements: str
        default:
          - ca-certificates
          - dnsmasq-base
          - iproute2
          - libvirt-clients
          - libvirt-daemon-driver-qemu
          - libvirt-daemon-system
          - logrotate
          - nftables
          - ovmf
          - swtpm
          - swtpm-tools
          - python3-libvirt
          - python3-venv
          - qemu-system-x86
          - qemu-utils
          - xz-utils
  resources:
    short_description: Create the inventory's networks, storage pools and backup stores
    version_added: 0.17.0
    author: Blixard contributors (!UNKNOWN)
    description:
      - Run this entry point after the role C(blixard.core.cluster), as the playbook C(blixard.core.bootstrap) does.
      - Networks, pools and stores that the variables do not list are left alone.
    options:
      blixard_networks: *networks
      blixard_pools: *pools
      blixard_backup_stores: *backup_stores
