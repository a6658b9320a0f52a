---
- name: Check that the host may be reset
  ansible.builtin.import_tasks: ../fencing_safety.yml

- name: Create the guest that fails over
  ansible.builtin.import_tasks: ../create_guest.yml

- name: Make the guest highly available
  blixard.core.blixard_vm:
    name: "{{ blixard_verify_guest }}"
    protect: {copies: 1, every: 10s}
    max_loss: 10m
    ha: restart

- name: Wait until the guest is protected
  blixard.core.blixard_ha_info:
    without: "{{ blixard_verify_host.node }}"
    wait: true
    wait_timeout: "{{ blixard_verify_timeout }}"

- name: Copy the script that simulates a hang
  ansible.builtin.copy:
    src: hang.sh
    dest: "{{ blixard_verify_directory }}/"
    mode: "0600"

- name: Check again, because a VM may have arrived meanwhile
  ansible.builtin.import_tasks: ../fencing_safety.yml

- name: Hang the host, and watch from another host
  vars:
    blixard_verify_seconds: "{{ 2 * (blixard_verify_lease.lease_seconds + blixard_verify_lease.watchdog_seconds) }}"
  block:
    - name: Suspend the daemon and the guard
      ansible.builtin.command: >-
        systemd-run --unit=blixard-verify-hang --collect sh {{ blixard_verify_directory }}/hang.sh
        {{ blixard_verify_directory }}/heartbeats {{ blixard_verify_seconds }}
      changed_when: true

    - name: Close the connection, which would not notice the reset
      ansible.builtin.meta: reset_connection

    - name: Wait until the guest runs on another host
      blixard.core.blixard_vm_info:
        name: "{{ blixard_verify_guest }}"
      delegate_to: "{{ blixard_verify_step.observer }}"
      register: blixard_verify_recovered
      until:
        - blixard_verify_recovered.vms[0].status.state | default('') == 'running'
        - blixard_verify_recovered.vms[0].node != blixard_verify_host.node
      retries: "{{ (blixard_verify_seconds | int + blixard_verify_timeout | int) // 10 }}"
      delay: 10
      ignore_errors: true

- name: Wait until the node is back
  blixard.core.blixard_node_info:
    name: "{{ blixard_verify_host.node }}"
    wait: true
    wait_timeout: 900 # a server's firmware can take many minutes
  delegate_to: "{{ blixard_verify_step.observer }}"

- name: Wait for the connection to the host
  ansible.builtin.wait_for_connection:
    timeout: "{{ blixard_verify_timeout }}"

- name: Make systemd forget the delay of the daemon's start
  ansible.builtin.systemd_service:
    daemon_reload: true

- name: Find out whether and when the host was reset
  ansible.builtin.command: cat /proc/sys/kernel/random/boot_id {{ blixard_verify_directory }}/heartbeats
  register: blixard_verify_after
  changed_when: false

- name: Read the replicated disk
  ansible.builtin.import_tasks: ../read_data.yml

- name: Record the result
  ansible.builtin.import_tasks: ../record.yml
  vars:
    blixard_verify_observation:
      was_reset: "{{ blixard_verify_after.stdout_lines[0] != blixard_verify_host.boot_id }}"
      heartbeats: "{{ blixard_verify_after.stdout_lines[1:] | map('float') | select }}"
      lease: "{{ blixard_verify_lease }}"
      node: "{{ blixard_verify_recovered.vms[0].node }}"
      status: "{{ blixard_verify_recovered.vms[0].status }}"
      written: "{{ blixard_verify_written.stdout }}"
      read: "{{ blixard_verify_read.stdout }}"
