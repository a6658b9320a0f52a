---
- name: Measure the data directory
  ansible.builtin.import_tasks: ../flush.yml

- name: Record the result
  ansible.builtin.import_tasks: ../record.yml
  vars:
    blixard_verify_observation:
      flush_ms: "{{ blixard_verify_flush.stdout | from_json }}"
