---
# These tasks are skipped on an unchanged host. blixard_fingerprint must cover everything that they read or write.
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

- name: Set up libvirt for live migration
  ansible.builtin.include_tasks: migration.yml
  when: not blixard_witness | bool

- name: Configure how guests shut down with the host
  ansible.builtin.include_tasks: shutdown.yml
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
