---
# Documentation of these variables: ansible-doc -t role blixard.core.node
blixard_deb: ""
blixard_wheelhouse: ""
blixard_index_url: ""
blixard_joint_upgrade: false
blixard_settings: {}
blixard_consensus: raft
blixard_cluster_addresses: []
blixard_witness: false
blixard_without_majority: false
blixard_guard: true
blixard_watchdog_module: softdog
blixard_iommu: false
blixard_virtual_functions: {}
blixard_fence_agents: false
blixard_ceph: false
blixard_relay_hosts: "{{ groups.blixard_relay | default([]) }}"
blixard_relay_urls: "{{ blixard_relay_host_urls }}"
blixard_relay_token: ""
blixard_relay_ca: ""
blixard_tls_certificate: ""
blixard_tls_key: ""
blixard_oidc_issuer: ""
blixard_oidc_client_id: ""
blixard_oidc_client_secret: ""
blixard_oidc_ca: ""
blixard_oidc_groups: []
blixard_admins: []
blixard_time_sync: true
blixard_ntp_servers: []
blixard_nfs_mounts: []
blixard_networks: []
blixard_pools: []
blixard_backup_stores: {}
blixard_backup_keys: {}
blixard_backup_buckets: {}
blixard_bulk_mib_per_second: 0
blixard_scratch_dir: ""
blixard_firewall: auto
blixard_nftables_chain: inet filter input
blixard_nftables_forward_chain: inet filter forward
blixard_accept_bridged_traffic: true
blixard_ports: [7001, 7002, 7003, 7004, 8001]
blixard_udp_ports: [7002]
blixard_packages:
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
blixard_witness_packages: [ca-certificates, logrotate, python3-venv]
