---
- name: Install the files for the relays
  ansible.builtin.include_tasks: relay.yml
  when: blixard_relay_urls | length > 0

- name: Install the files for the web UI
  ansible.builtin.include_tasks: web_ui.yml
  when: blixard_web_ui_file_names | length > 0

- name: Install the keys of the encrypted backup stores
  ansible.builtin.include_tasks: backup_keys.yml
  when: blixard_backup_key_files | length > 0

- name: Install the bucket files for off-site copies
  ansible.builtin.include_tasks: backup_buckets.yml
  when: blixard_backup_bucket_files | length > 0

- name: Validate and write the settings
  ansible.builtin.template:
    src: blixard.toml.j2
    dest: /etc/blixard/blixard.toml
    mode: "0644"
    validate: "{{ blixard_home }}/bin/blixardd --check --config %s"

- name: Install the systemd unit and other system files
  ansible.builtin.copy:
    src: "{{ blixard_home }}/share/blixard/{{ item.key }}"
    dest: "{{ item.value }}"
    remote_src: true
    mode: "0644"
  loop: "{{ blixard_host_files | dict2items }}"
  loop_control:
    label: "{{ item.value }}"
  when: not blixard_deb

- name: Order the shutdown of the host's services
  ansible.builtin.include_tasks: host_services.yml
  when: not blixard_deb

- name: Configure write access to the backup stores
  ansible.builtin.include_tasks: backups.yml

- name: Set up the libvirt hook that checks run permits
  ansible.builtin.include_tasks: hook.yml
  when: not blixard_witness | bool

- name: Set up libvirt for live migration with native TLS
  ansible.builtin.include_tasks: migration.yml
  when: not blixard_witness | bool

- name: Configure how guests shut down with the host
  ansible.builtin.include_tasks: shutdown.yml
  when: not blixard_witness | bool

- name: Prepare the host for PCI passthrough
  ansible.builtin.include_tasks: devices.yml
  when: not blixard_witness | bool

- name: Create the accounts
  ansible.builtin.command:
    argv: [systemd-sysusers, blixard.conf]
  register: blixard_accounts
  changed_when: "'Creating' in blixard_accounts.stderr"

- name: Give the administrators access to the daemon
  ansible.builtin.import_tasks: admins.yml

- name: Switch to this version
  ansible.builtin.file:
    src: "{{ item.value }}"
    dest: "{{ item.key }}"
    state: link
  loop: "{{ blixard_links | dict2items }}"
  loop_control:
    label: "{{ item.key }}"
  when: not blixard_deb

- name: Set up the guard and the watchdog for high availability
  ansible.builtin.include_tasks: guard.yml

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

- name: Wait until the daemon is ready
  ansible.builtin.include_tasks: ready.yml
  when: not ansible_check_mode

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
      {{ [] if ansible_check_mode or not blixard_relay_urls
         else ['relay_token_file', 'relay_ca_file'] | map('extract', blixard_all_settings.transport.iroh)
              | select | list }}
  register: blixard_newer
  changed_when: false
  check_mode: false

- name: Restart the outdated daemons
  ansible.builtin.import_tasks: restart_order.yml
