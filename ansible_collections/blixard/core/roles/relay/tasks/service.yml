---
- name: Install the systemd unit and the account's definition
  ansible.builtin.copy:
    src: "{{ blixard_relay_home }}/share/blixard/{{ item.key }}"
    dest: "{{ item.value }}"
    remote_src: true
    mode: "0644"
  loop: "{{ blixard_relay_host_files | dict2items }}"
  loop_control:
    label: "{{ item.value }}"
  register: blixard_relay_copied
  when: not blixard_deb

- name: Create the account
  ansible.builtin.command:
    argv: [systemd-sysusers, blixard-relay.conf]
  register: blixard_relay_account
  changed_when: "'Creating' in blixard_relay_account.stderr"

- name: Create the directory for the unit's drop-in
  ansible.builtin.file:
    path: "{{ blixard_relay_drop_in | dirname }}"
    state: directory
    mode: "0755"
  when: not blixard_deb

# The host may also be a node, whose version /usr/bin/blixard must keep following.
- name: Run the relay from this version
  ansible.builtin.copy:
    dest: "{{ blixard_relay_drop_in }}"
    content: |
      # Written by the Ansible role blixard.core.relay.
      [Service]
      ExecStart=
      ExecStart={{ blixard_relay_home }}/bin/blixard relay run --config {{ blixard_relay_directory }}/relay.toml
    mode: "0644"
  when: not blixard_deb

- name: Open the firewall ports
  ansible.builtin.include_role:
    name: blixard.core.node
    tasks_from: firewall.yml
  vars:
    blixard_all_ports: ["{{ blixard_relay_port }}"]
    blixard_all_udp_ports: "{{ [blixard_relay_discovery_port | int] | select | list }}"
    blixard_nftables_own_chain: relay_blixard
    blixard_nftables_file: /etc/blixard/relay-ports.nft
    blixard_nat_bridge: ""

# In check mode, the account and the unit may not exist yet.
- name: Configure and start the relay
  when: not (ansible_check_mode and blixard_relay_copied is changed)
  block:
    - name: Write the relay's files
      ansible.builtin.include_tasks: files.yml

    - name: Start the relay
      ansible.builtin.systemd_service:
        name: blixard-relay.service
        enabled: true
        state: started
        daemon_reload: true

    # systemd creates the runtime directory when the relay starts. Unlike a handler, this comparison
    # also catches a restart that an interrupted run missed.
    - name: Find files that changed since the relay started
      ansible.builtin.command:
        argv: >-
          {{ ['find', blixard_relay_directory ~ '/relay.toml'] + blixard_relay_program_files
             + ['-newercm', '/run/blixard-relay'] }}
      register: blixard_relay_newer
      changed_when: false
      failed_when: false # the directory is missing while the relay is not running
      check_mode: false

    - name: Restart the relay
      ansible.builtin.include_tasks: restart.yml
      when: blixard_relay_newer.stdout | length > 0

    - name: Wait until the relay listens
      ansible.builtin.wait_for:
        host: "{{ blixard_relay_local_address }}"
        port: "{{ blixard_relay_port }}"
        timeout: 120
        msg: "The relay did not start. See: journalctl -u blixard-relay"
      when: not ansible_check_mode
