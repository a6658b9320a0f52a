---
- name: Measure the paths to the other hosts
  ansible.builtin.command:
    argv: "{{ blixard_verify_probe + ['links', blixard_verify_peers | to_json] }}"
  vars:
    blixard_verify_peers: >-
      {{ blixard_verify_step.hosts | reject('eq', inventory_hostname) | map('extract', blixard_verify_plan.hosts) }}
  register: blixard_verify_links
  throttle: 1 # concurrent transfers would share the bandwidth
  changed_when: false

- name: Record the result
  ansible.builtin.import_tasks: ../record.yml
  vars:
    blixard_verify_observation:
      links: "{{ blixard_verify_links.stdout | from_json }}"
