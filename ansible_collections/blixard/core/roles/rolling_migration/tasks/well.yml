---
- name: Query the hosts
  ansible.builtin.include_tasks: ask.yml

- name: Mark the host as due for an upgrade
  ansible.builtin.set_fact:
    blixard_work:
      host: "{{ inventory_hostname }}"
      node: "{{ blixard_member }}"
      due: true
      left: false
      steers: false
    blixard_leads: "{{ blixard_record.member.leads | default(false) }}"

- name: Run the preflight checks before any host is changed
  ansible.builtin.include_tasks: preflight.yml
