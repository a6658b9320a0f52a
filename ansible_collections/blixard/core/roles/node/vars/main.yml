---
blixard_home: >-
  {{ '/usr/lib/blixard' if blixard_deb else '/opt/blixard/' ~ (blixard_wheel | basename).split('-')[1] }}
blixard_deb_copy: /var/cache/blixard/blixard.deb
blixard_deb_marker: /var/cache/blixard/installed
blixard_restarts_by_package: false

# Ansible looks for a relative path beside the playbook. A playbook that is run by name lies inside the collection,
# so the current directory is tried as well.
blixard_deb_path: >-
  {{ lookup('ansible.builtin.first_found', [blixard_deb], skip=true) or ['.' | realpath, blixard_deb] | path_join }}
blixard_wheel_path: >-
  {{ lookup('ansible.builtin.first_found', [blixard_wheel], skip=true)
     or ['.' | realpath, blixard_wheel] | path_join }}
blixard_wheelhouse_path: >-
  {{ lookup('ansible.builtin.first_found', [blixard_wheelhouse], skip=true)
     or ['.' | realpath, blixard_wheelhouse] | path_join }}

# From Debian 13 on, each fence agent has its own package.
blixard_ceph_packages: [ceph-common, qemu-block-extra]
blixard_fence_packages: >-
  {{ ['fence-agents-redfish', 'fence-agents-ipmilan', 'ipmitool']
     if ansible_facts.distribution == 'Debian' and ansible_facts.distribution_major_version != '12'
     else ['fence-agents', 'ipmitool'] }}
blixard_host_packages: >-
  {{ blixard_witness_packages | blixard.core.as_list if blixard_witness | bool
     else blixard_packages | blixard.core.as_list + (blixard_fence_packages if blixard_fence_agents | bool else [])
     + (blixard_ceph_packages if blixard_ceph | bool or blixard_has_rbd_pool | bool else [])
     + (['nfs-common'] if blixard_nfs_mounts | blixard.core.as_list('dict') else []) }}
blixard_has_rbd_pool: >-
  {{ 'rbd' in blixard_pools | blixard.core.as_list('dict') | map(attribute='driver', default='') }}

# The results of mount_tables.yml.
blixard_fstab: "{{ (blixard_mount_tables.results[0].stdout | default('{}', true) | from_json).get('filesystems', []) }}"
blixard_mounted: "{{ (blixard_mount_tables.results[1].stdout | from_json).filesystems }}"

blixard_socket: /run/blixard/api.sock

# The URL of each relay host. Role defaults are not part of hostvars, so those of
# blixard.core.relay are repeated here.
blixard_relay_host_urls: >-
  {%- set urls = [] -%}
  {%- for host in blixard_relay_hosts | blixard.core.as_list -%}
  {%- set name = hostvars[host].blixard_relay_names | default([hostvars[host].ansible_host | default(host)])
        | blixard.core.as_list | first -%}
  {%- set port = hostvars[host].blixard_relay_port | default(443) -%}
  {%- set _ = urls.append('https://' ~ ('[' ~ name ~ ']' if ':' in name else name) ~ ':' ~ port) -%}
  {%- endfor -%}
  {{ urls }}
blixard_copies_relay_files: "{{ blixard_relay_hosts | blixard.core.as_list | length > 0 }}"
blixard_relay_token_path: /etc/blixard/relay/token
blixard_relay_ca_path: /etc/blixard/relay/ca.pem
blixard_with_relay:
  transport:
    iroh:
      home_relay: "{{ blixard_relay_urls | blixard.core.as_list | first }}"
      fallback_relays: "{{ (blixard_relay_urls | blixard.core.as_list)[1:4] }}"
      relay_token_file: "{{ blixard_relay_token_path if blixard_copies_relay_files or blixard_relay_token else '' }}"
      relay_ca_file: "{{ blixard_relay_ca_path if blixard_copies_relay_files or blixard_relay_ca else '' }}"
# Before ansible-core 2.19, a templated number becomes a string unless it is inside a list or a mapping.
blixard_with_discovery:
  transport:
    iroh: >-
      {{ {'relay_discovery_port': blixard_relay_hosts | blixard.core.as_list | map('extract', hostvars)
          | map(attribute='blixard_relay_discovery_port', default=7842) | first | default(7842) | int} }}

blixard_web_ui_dir: /etc/blixard/web-ui
blixard_web_ui_files:
  certificate.pem: {content: "{{ blixard_tls_certificate }}", mode: "0644"}
  key.pem: {content: "{{ blixard_tls_key }}", mode: "0600"}
  oidc-client-secret: {content: "{{ blixard_oidc_client_secret }}", mode: "0600"}
  oidc-ca.pem: {content: "{{ blixard_oidc_ca }}", mode: "0644"}
blixard_web_ui_file_names: >-
  {{ blixard_web_ui_files | dict2items | selectattr('value.content') | map(attribute='key') | list }}
blixard_with_certificate:
  tls:
    certificate_file: "{{ blixard_web_ui_dir ~ '/certificate.pem' if blixard_tls_certificate else '' }}"
    key_file: "{{ blixard_web_ui_dir ~ '/key.pem' if blixard_tls_key else '' }}"
blixard_with_oidc:
  oidc:
    issuer: "{{ blixard_oidc_issuer }}"
    client_id: "{{ blixard_oidc_client_id | string }}"
    client_secret_file: "{{ blixard_web_ui_dir ~ '/oidc-client-secret' if blixard_oidc_client_secret else '' }}"
    ca_file: "{{ blixard_web_ui_dir ~ '/oidc-ca.pem' if blixard_oidc_ca else '' }}"
    groups: "{{ blixard_oidc_groups | blixard.core.as_list }}"

blixard_host_stores: "{{ {} if blixard_witness | bool else blixard_backup_stores }}"
blixard_host_scratch_dir: >-
  {{ '' if blixard_witness | bool else blixard_settings.bulk.scratch_dir | default(blixard_scratch_dir) }}
blixard_initialized_stores_file: /etc/blixard/initialized-stores
blixard_backup_key_dir: /etc/blixard/backup-keys
# A witness runs no VMs, so it gets no key.
blixard_backup_key_files: >-
  {{ {} if blixard_witness | bool
     else dict(blixard_backup_keys | zip(blixard_backup_keys | map('regex_replace', '^(.+)$',
                                                                   blixard_backup_key_dir ~ '/\1.key'))) }}
blixard_backup_bucket_dir: /etc/blixard/backup-buckets
blixard_backup_bucket_files: >-
  {{ {} if blixard_witness | bool
     else dict(blixard_backup_buckets | zip(blixard_backup_buckets | map('regex_replace', '^(.+)$',
                                                                         blixard_backup_bucket_dir ~ '/\1.toml'))) }}

# With blixard_consensus: etcd, the role provides the etcd connection settings. blixard_settings
# cannot override these, but can override the settings for relays and for the web UI.
blixard_on_etcd:
  consensus:
    engine: etcd
    etcd:
      endpoints: "{{ blixard_etcd_endpoints }}"
      ca_file: /etc/blixard/etcd/ca.pem
      cert_file: /etc/blixard/etcd/client.pem
      key_file: /etc/blixard/etcd/client.key
# An address may have a prefix length, as in the variables of the role host_network.
blixard_cluster_ips: "{{ blixard_cluster_addresses | blixard.core.as_list | map('regex_replace', '/[0-9]+$', '') }}"
blixard_cluster_endpoints: >-
  {{ blixard_cluster_ips | map('regex_replace', '^(.*:.*)$', '[\1]')
     | product([(blixard_settings.cluster.bind_address | default(':7002')).rpartition(':')[2]]) | map('join', ':') }}
blixard_with_addresses:
  cluster:
    advertise_address: "{{ blixard_cluster_endpoints | first }}"
    standby_addresses: "{{ blixard_cluster_endpoints[1:] }}"
blixard_all_settings: >-
  {{ (blixard_with_relay | combine(blixard_with_discovery, recursive=true)
      if blixard_relay_urls | blixard.core.as_list else {})
     | combine(blixard_with_certificate if blixard_tls_certificate or blixard_tls_key else {},
               blixard_with_oidc if blixard_oidc_issuer else {},
               blixard_with_addresses if blixard_cluster_ips else {},
               {'backup': {'keys': blixard_backup_key_files}} if blixard_backup_key_files else {},
               {'backup': {'buckets': blixard_backup_bucket_files}} if blixard_backup_bucket_files else {},
               {'bulk': {'max_mib_per_second': blixard_bulk_mib_per_second | int}}
               if blixard_bulk_mib_per_second | int else {},
               {'bulk': {'scratch_dir': blixard_host_scratch_dir}} if blixard_host_scratch_dir else {},
               blixard_settings, blixard_on_etcd if blixard_consensus == 'etcd' else {},
               {'backup': {'stores': blixard_host_stores}} if blixard_host_stores else {},
               {'backup': {'read_only': true}} if blixard_recover_rehearsal | default(false) | bool else {},
               {'node': {'witness': true}} if blixard_witness | bool else {}, recursive=true) }}
blixard_uses_native_tls: >-
  {{ not blixard_witness | bool and blixard_settings.migration.data_path | default('auto') != 'tunnel' }}
blixard_all_ports: >-
  {{ blixard_ports | blixard.core.as_list('int') + ([2379, 2380] if blixard_consensus == 'etcd' else [])
     + ([blixard_settings.migration.native_ports | default('7005-7020')] if blixard_uses_native_tls | bool else []) }}
# A network without a bridge is a VXLAN network.
blixard_has_vxlan: >-
  {{ blixard_networks | blixard.core.as_list('dict') | map(attribute='bridge', default='')
     | zip(blixard_networks | blixard.core.as_list('dict') | map(attribute='state', default='present'))
     | rejectattr('0') | rejectattr('1', 'eq', 'absent') | list | length > 0 }}
blixard_all_udp_ports: >-
  {{ (blixard_udp_ports | blixard.core.as_list('int')
      + ([4789] if blixard_has_vxlan | bool and not blixard_witness | bool else [])) | unique }}
blixard_nat_bridge: "{{ blixard_settings.vm.nat_network | default('blixard-nat') }}"
# With the kernel module br_netfilter, the traffic across these bridges passes the firewall's forward chain.
blixard_accepted_bridges: >-
  {{ (blixard_networks | blixard.core.as_list('dict') | map(attribute='bridge', default='') | list
      + (blixard_settings.networks | default({})).values() | map(attribute='bridge', default='') | list
      + blixard_host_network | default([]) | blixard.core.as_list('dict') | selectattr('type', 'eq', 'bridge')
        | map(attribute='name') | list) | select | unique | sort
     if blixard_accept_bridged_traffic | bool and not blixard_witness | bool else [] }}

# The requested consensus engine, and the engines whose data is on the host.
blixard_engine: >-
  {{ 'etcd' if 'etcd' in [blixard_consensus, blixard_settings.consensus.engine | default('')] else 'raft' }}
blixard_engines: "{{ blixard_data.stdout_lines | select('in', ['raft', 'etcd']) }}"

# Name of the node in the cluster.
blixard_member: >-
  {{ blixard_named.stdout | default('') or (blixard_settings | default({})).node.name | default('')
     or ansible_facts.hostname | lower }}

# The hosts, in play order, whose installation or settings changed after the daemon started.
blixard_outdated: >-
  {{ ansible_play_hosts | zip(ansible_play_hosts | map('extract', hostvars, ['blixard_newer', 'stdout']))
     | selectattr('1') | map('first') }}

blixard_is_cut_off: >-
  {{ blixard_contact.rc != 0 or not (blixard_contact.stdout | from_json).leader | default('')
     or blixard_member in (blixard_contact.stdout | from_json).members
                          | selectattr('state', 'eq', 'unreachable') | map(attribute='name') }}

# Whether unreachable voters have left a bare majority that includes this node.
blixard_quorum_needs_node: >-
  {{ blixard_unreachable_voters | length > 0
     and blixard_member in blixard_quorum_voters | map(attribute='name') | reject('in', blixard_unreachable_voters)
     and blixard_quorum_voters | length - blixard_unreachable_voters | length
         == blixard_quorum_voters | length // 2 + 1 }}
blixard_quorum_voters: >-
  {{ (blixard_quorum.stdout | from_json).members | selectattr('votes') | list if blixard_quorum.rc == 0 else [] }}
blixard_unreachable_voters: >-
  {{ blixard_quorum_voters | selectattr('state', 'eq', 'unreachable') | map(attribute='name') | list }}
blixard_quorum_attempts: 20

# Packaging files from the wheel, and their destinations.
blixard_host_files:
  systemd/blixardd.service: /etc/systemd/system/blixardd.service
  sysusers.d/blixard.conf: /usr/lib/sysusers.d/blixard.conf
  logrotate.d/blixard: /etc/logrotate.d/blixard
  completions/blixard.bash: /usr/share/bash-completion/completions/blixard

blixard_hook: /etc/libvirt/hooks/qemu.d/blixard
blixard_qemu_conf: /etc/libvirt/qemu.conf
blixard_libvirt_confs:
  - "{{ blixard_qemu_conf | dirname }}/libvirtd.conf"
  - "{{ blixard_qemu_conf | dirname }}/virtqemud.conf"
blixard_migration_certificates: /etc/pki/qemu/blixard
blixard_libvirt_guests: /etc/default/libvirt-guests

blixard_guard_unit: /etc/systemd/system/blixard-guard.service
blixard_runs_guard: "{{ blixard_guard | bool and not blixard_witness | bool }}"
blixard_watchdog_device: "{{ (blixard_settings.ha | default({})).watchdog | default('/dev/watchdog') }}"

blixard_links:
  /opt/blixard/current: "{{ blixard_home }}"
  /usr/bin/blixard: /opt/blixard/current/bin/blixard
  /usr/bin/blixardd: /opt/blixard/current/bin/blixardd

# The role blixard.core.relay overrides these two, to keep its ports apart from the node's.
blixard_nftables_own_chain: blixard
blixard_nftables_file: /etc/blixard/ports.nft

blixard_firewall_used: >-
  {{ blixard_firewall if blixard_firewall != 'auto'
     else ['firewalld', 'nftables'] | zip(blixard_firewalls.stdout_lines | select)
          | selectattr('1', 'eq', 'active') | map('first') | first | default('none') }}

# The backup stores and the scratch space in directories that the daemon's unit makes read-only.
blixard_closed_stores: >-
  {{ (((blixard_settings.backup | default({})).stores | default({}) | combine(blixard_host_stores)).values() | list
      + [blixard_host_scratch_dir])
     | select('match', '/(boot|etc|home|opt|root|usr|var/backups|var/spool)/') | list }}
blixard_stores_unit: /etc/systemd/system/blixardd.service.d/backups.conf

# The installation and configure.yml are skipped while their inputs and their results on the host are the same as at
# the end of their last complete run. With etcd they always run, because the settings contain etcd's endpoints,
# which are known only after the installation.
blixard_comparison: "{{ blixard_compared.stdout | from_json }}"
blixard_needs_setup: "{{ blixard_comparison.differences | length > 0 or blixard_consensus == 'etcd' }}"
blixard_setup_inputs:
  - "{{ [role_path, blixard_deb_path if blixard_deb else blixard_wheel_path] | blixard.core.files_digest }}"
  - >-
    {{ [] if blixard_consensus == 'etcd' else
       [blixard_all_settings, blixard_host_packages, blixard_admins | blixard.core.as_list, blixard_guard,
        blixard_watchdog_module, blixard_time_sync, blixard_ntp_servers | blixard.core.as_list,
        blixard_virtual_functions] }}
blixard_fingerprint:
  file: /var/cache/blixard/setup.json
  inputs: "{{ blixard_setup_digest }}"
  paths: "{{ blixard_setup_paths | flatten }}"
  commands:
    packages:
      argv: "{{ ['dpkg-query', '--show', '--showformat=${Package} ${Status};', blixard_host_packages] | flatten }}"
    services:
      argv: [systemctl, show, "--property=LoadState,ActiveState,UnitFileState,NeedDaemonReload",
             blixardd, blixard-guard, chrony, ntpsec, openntpd, ntpd-rs, systemd-timesyncd]
    firewalls:
      argv:
        - sh
        - -c
        - >-
          systemctl is-active firewalld nftables; LC_ALL=C LANGUAGE=C ufw status;
          command -v dockerd; iptables --wait --list-rules FORWARD
      pattern: \bactive\b|/dockerd\b|-P FORWARD DROP
    clock:
      argv: [timedatectl, show, --property=NTPSynchronized]
    QEMU's group:
      argv:
        - virsh
        - --readonly
        - --connect={{ blixard_settings.vm.libvirt_uri | default('qemu:///system') }}
        - capabilities
      pattern: <baselabel.*
blixard_setup_paths:
  - "{{ [blixard_deb_copy | dirname, blixard_deb_copy, blixard_deb_marker] }}"
  - "{{ [] if blixard_deb else ['/opt/blixard/' ~ blixard_wheel | basename, blixard_home ~ '/installed.whl'] }}"
  - "{{ [blixard_home, blixard_links | list, blixard_host_files.values() | list] }}"
  - "{{ [blixard_closed_stores, blixard_stores_unit | dirname, blixard_stores_unit] }}"
  - "{{ [blixard_hook | dirname, blixard_hook, blixard_libvirt_guests] }}"
  - "{{ [blixard_qemu_conf, blixard_libvirt_confs, blixard_migration_certificates] }}"
  - "{{ [blixard_guard_unit, blixard_guard_unit ~ '.d', blixard_guard_unit ~ '.d/watchdog.conf'] }}"
  - /etc/blixard
  - /etc/blixard/blixard.toml
  - /etc/blixard/virtual-functions
  - /etc/group
  - /etc/hostname
  - /etc/machine-id
  - /etc/needrestart/conf.d/blixard.conf
  - /etc/passwd
  - /etc/systemd/system/blixard-host-services.target
  - /etc/systemd/system/wg-quick@.service.d/blixard.conf
  - /etc/systemd/timesyncd.conf.d/blixard.conf
  - /usr/bin/blixard-guard
  - /usr/lib/blixard/bin/blixardd

# What level_check.yml has found on the hosts of the play.
blixard_root: /
blixard_survey_command: [/usr/bin/python3, "-", json, "{{ blixard_root }}"]
blixard_surveyed_hosts: >-
  {{ ansible_play_hosts | map('extract', hostvars) | selectattr('blixard_survey', 'defined')
     | map(attribute='inventory_hostname') | list }}
blixard_surveys: "{{ blixard_surveyed_hosts | map('extract', hostvars, 'blixard_survey') | list }}"
blixard_old_surveys: "{{ blixard_surveys | selectattr('verdict', 'match', 'old_') | list }}"

# The joint upgrade, which stops all daemons of a cluster that is too old for a rolling upgrade.
blixard_joint_record_file: "{{ [blixard_root, 'etc/blixard/joint-upgrade.json'] | path_join }}"
blixard_joint_records: "{{ blixard_surveys | map(attribute='record') | select | list }}"
blixard_joint_record: >-
  {{ {'node': blixard_survey.node,
      'members': blixard_joint_members,
      'level': blixard_surveys | map(attribute='level') | select | min,
      'arm_ha': (blixard_surveys | map(attribute='is_armed') | list
                 + blixard_joint_records | map(attribute='arm_ha') | list) is any} }}
# A leader's list is current. The record is the last resort, because a member may have been removed since.
blixard_joint_members: >-
  {{ (blixard_surveys | selectattr('leader') | list + blixard_surveys + blixard_joint_records)
     | map(attribute='members') | select | first | default([]) }}
blixard_joint_disarming_hosts: >-
  {{ blixard_surveyed_hosts | zip(blixard_surveys) | selectattr('1.leader') | selectattr('1.has_ha')
     | map('first') | list if blixard_surveys | selectattr('is_upgraded') | list | length == 0 else [] }}
blixard_disarm_attempts: 30
blixard_joint_unreachable: "{{ ansible_play_hosts_all | difference(blixard_surveyed_hosts) | sort }}"
blixard_joint_missing: "{{ blixard_joint_members | difference(blixard_surveys | map(attribute='node') | list) | sort }}"
blixard_joint_strangers: >-
  {{ blixard_surveyed_hosts | zip(blixard_surveys) | rejectattr('1.node', 'in', blixard_joint_members)
     | map('first') | list }}
blixard_joint_lock_owner: "{{ blixard_surveys | map(attribute='lock_owner') | select | first | default('') }}"
blixard_joint_files: >-
  {{ [blixard_deb_path] if blixard_deb
     else [blixard_wheel_path] + ([blixard_wheelhouse_path] if blixard_wheelhouse else []) }}
blixard_joint_checks:
  - failed: "{{ blixard_joint_unreachable | length > 0 }}"
    message: "These hosts are unreachable: {{ blixard_joint_unreachable | join(', ') }}"
  - failed: "{{ blixard_joint_strangers | length > 0 }}"
    message: >-
      These hosts run no daemon of the cluster: {{ blixard_joint_strangers | join(', ') }}. Start blixardd there, or
      leave a host that is no member out with --limit
  - failed: "{{ blixard_joint_missing | length > 0 }}"
    message: >-
      The upgrade needs every member, and these are missing: {{ blixard_joint_missing | join(', ') }}. Bring them
      back, and include them in the run. If a member is dead, take it out of the inventory, and run this on a node
      whose daemon is running:
      {{ blixard_joint_missing | map('regex_replace', '^', 'blixard cluster remove ') | join('; ') }}
  - failed: "{{ blixard_joint_records | length == 0 and blixard_surveys | selectattr('leader') | list | length == 0 }}"
    message: The cluster has no leader
  - failed: "{{ blixard_joint_lock_owner | length > 0 }}"
    message: >-
      {{ blixard_joint_lock_owner }} holds the maintenance lock. If that run has ended, run
      'blixard node lock release {{ blixard_joint_lock_owner }}'
  - failed: "{{ blixard_joint_files | reject('file') | list | length > 0 }}"
    message: "These files do not exist: {{ blixard_joint_files | reject('file') | join(', ') }}"
  - failed: "{{ not blixard_deb and blixard_surveys | selectattr('is_packaged') | list | length > 0 }}"
    message: A host has Blixard's Debian package, so set blixard_deb instead of blixard_wheel
blixard_joint_objections: "{{ blixard_joint_checks | selectattr('failed') | map(attribute='message') | list }}"
