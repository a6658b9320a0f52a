---
- name: Back up the guest
  blixard.core.blixard_backup:
    name: "{{ blixard_verify_main_guest }}"
    store: "{{ blixard_verify_step.subject }}"

- name: Restore the backup as a second guest
  blixard.core.blixard_backup:
    state: restored
    name: "{{ blixard_verify_main_guest }}"
    new_name: "{{ blixard_verify_guest }}"
    store: "{{ blixard_verify_step.subject }}"
    node: "{{ blixard_verify_host.node }}"
    new_labels: {blixard-verify: restored}
    start: true
    wait_timeout: "{{ blixard_verify_timeout }}"

- name: Read the restored disk
  ansible.builtin.import_tasks: ../read_data.yml

- name: Record the result
  ansible.builtin.import_tasks: ../record.yml
  vars:
    blixard_verify_observation:
      written: "{{ blixard_verify_seen.guest.checksum }}"
      read: "{{ blixard_verify_read.stdout }}"
