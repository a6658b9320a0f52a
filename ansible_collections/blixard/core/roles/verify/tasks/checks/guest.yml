---
- name: Create the host's main guest
  ansible.builtin.import_tasks: ../create_guest.yml

- name: Record the result
  ansible.builtin.import_tasks: ../record.yml
  vars:
    blixard_verify_observation:
      seconds: "{{ blixard_verify_started.waited }}"
      checksum: "{{ blixard_verify_written.stdout }}"
