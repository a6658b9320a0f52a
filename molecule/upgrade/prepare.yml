---
- name: Build both versions
  hosts: node1
  gather_facts: false
  vars:
    commit: 73b8a5c602b38ec24037d3e609bfbbb7412f9f13 # 0.19.0, as in tests/system/compatibility
  tasks:
    - name: Build the wheels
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

- name: Form a cluster with the older version
  ansible.builtin.import_playbook: blixard.core.bootstrap
  vars:
    blixard_wheel: "{{ scratch }}/dist/old/blixard-0.19.0-py3-none-any.whl"
    blixard_wheelhouse: "{{ scratch }}/dist/old/wheels.tar"

- name: Run guests
  ansible.builtin.import_playbook: ../shared/guests.yml

- name: Record the state of the guests
  ansible.builtin.import_playbook: ../shared/note.yml

- name: Verify the hosts before the upgrade
  hosts: blixard
  gather_facts: false
  tasks:
    - name: Check that the hosts run the older version
      ansible.builtin.import_tasks: tasks/runs.yml
      vars:
        version: 0.19.0
