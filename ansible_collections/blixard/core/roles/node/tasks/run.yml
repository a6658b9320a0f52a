---
- name: Install the files for the relays
  ansible.builtin.include_tasks: relay.yml
  when: blixard_relay_urls | blixard.core.as_list | length > 0

- name: Install the files for the web UI
  ansible.builtin.include_tasks: web_ui.yml
  when: blixard_web_ui_file_names | length > 0

- name: Install the keys of the encrypted backup stores
  ansible.builtin.include_tasks: backup_keys.yml
  when: blixard_backup_key_files | length > 0

- name: Install the bucket files for off-site copies
  ansible.builtin.include_tasks: backup_buckets.yml
  when: blixard_backup_bucket_files | length > 0

- name: Configure the daemon, the guard and libvirt
  ansible.builtin.include_tasks: configure.yml
  when: blixard_needs_setup | bool

- name: Prepare the host for PCI passthrough
  ansible.builtin.include_tasks: devices.yml
  when:
    - not blixard_witness | bool
    - blixard_needs_setup | bool or blixard_iommu | bool or blixard_virtual_functions | length > 0

- name: Create or join the cluster on etcd
  ansible.builtin.include_role:
    name: blixard.core.etcd
    tasks_from: first_start.yml
  when: blixard_consensus == 'etcd' and 'pki' not in blixard_data.stdout_lines and not ansible_check_mode

- name: Start the daemon
  ansible.builtin.systemd_service:
    name: blixardd.service
    enabled: true
    state: started
    daemon_reload: true
  when: blixard_needs_setup | bool

- name: Wait until all daemons run the new version
  ansible.builtin.include_tasks: joint_wait.yml
  when: blixard_upgrades_jointly | default(false) and not ansible_check_mode

- name: Wait until the daemon is ready
  ansible.builtin.import_tasks: ready.yml
  when: not ansible_check_mode

- name: Record the complete setup
  ansible.builtin.command:
    argv: [/usr/bin/python3, "-", record, "{{ blixard_fingerprint | to_json }}"]
    stdin: "{{ lookup('ansible.builtin.file', 'fingerprint.py') }}"
    expand_argument_vars: false
  changed_when: false # the record is only a cache
  when: blixard_needs_setup | bool and not ansible_check_mode

# The daemon creates the socket when it starts. Unlike a handler, this comparison also catches a
# restart that an interrupted run missed.
- name: Find files that changed since the daemon started
  ansible.builtin.command:
    argv: >-
      {{ ['find'] + blixard_startup_files + blixard_startup_relay_files
         + ['-maxdepth', '0', '-newercm', blixard_socket] }}
  vars:
    blixard_startup_files: >-
      {{ ['/etc/blixard/blixard.toml']
         + (['/usr/lib/systemd/system/blixardd.service'] if blixard_deb else blixard_wheel_files) }}
    blixard_wheel_files:
      - /opt/blixard/current
      - /opt/blixard/current/installed.whl
      - /etc/systemd/system/blixardd.service
    # In check mode, these files may not exist yet.
    blixard_startup_relay_files: >-
      {{ [] if ansible_check_mode or not blixard_relay_urls | blixard.core.as_list
         else ['relay_token_file', 'relay_ca_file'] | map('extract', blixard_all_settings.transport.iroh)
              | select | list }}
  register: blixard_newer
  changed_when: false
  check_mode: false

- name: Restart the outdated daemons
  ansible.builtin.include_tasks: restart_order.yml
  when: blixard_outdated | length > 0
