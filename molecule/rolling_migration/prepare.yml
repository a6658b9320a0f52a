---
- name: Form a cluster
  ansible.builtin.import_playbook: ../shared/prepare.yml

- name: Run guests
  ansible.builtin.import_playbook: ../shared/guests.yml

- name: Record the state of the guests
  ansible.builtin.import_playbook: ../shared/note.yml

- name: Mark all hosts as needing a reboot
  hosts: blixard
  gather_facts: false
  tasks:
    - name: Request a reboot
      ansible.builtin.import_tasks: ../shared/tasks/ask_for_reboot.yml
