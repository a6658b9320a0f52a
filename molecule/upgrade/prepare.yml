---
- name: Build both versions
  hosts: node1
  gather_facts: false
  vars:
    commit: ff1f3ae169678a86f93bd8e85b3544772aa553de # 0.5.0, as in tests/compatibility
  tasks:
    - name: Build their wheels
      ansible.builtin.command:
        argv:
          - "{{ playbook_dir }}/build.sh"
          - "{{ scratch }}/dist"
          - "{{ commit }}"
          - "{{ blixard_wheelhouse }}"
      environment:
        PYTHON: "{{ ansible_playbook_python }}"
      delegate_to: localhost
      changed_when: true

- name: Make a cluster of the older one
  ansible.builtin.import_playbook: blixard.core.bootstrap
  vars:
    blixard_wheel: "{{ scratch }}/dist/old/blixard-0.5.0-py3-none-any.whl"
    blixard_wheelhouse: "{{ scratch }}/dist/old/wheels.tar"

- name: Run guests
  ansible.builtin.import_playbook: ../shared/guests.yml

- name: Note them
  ansible.builtin.import_playbook: ../shared/note.yml

- name: Look what the hosts begin with
  hosts: blixard
  gather_facts: false
  tasks:
    - name: See that it is the older version
      ansible.builtin.import_tasks: tasks/runs.yml
      vars:
        version: 0.5.0
