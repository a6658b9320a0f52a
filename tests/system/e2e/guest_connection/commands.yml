---
- name: Run tasks that need no Python in the guest
  hosts: all
  gather_facts: false
  tasks:
    - name: Standard output, standard error and the exit code are reported separately
      ansible.builtin.raw: pwd; echo wrong >&2; exit 3
      register: seen
      failed_when: "[seen.stdout_lines, seen.stderr_lines, seen.rc] != [['/root'], ['wrong'], 3]"

    - name: Becoming root needs no sudo, whatever ansible_user says
      ansible.builtin.raw: id -un
      become: true
      vars:
        ansible_user: alice
      register: seen
      failed_when: seen.stdout_lines != ['root']

    - name: A file is copied, and run as another user
      ansible.builtin.script: "{{ here }}/who.sh"
      become: true
      become_method: ansible.builtin.su
      become_user: alice
      register: seen
      failed_when: seen.stdout | trim != 'alice'

    - name: A command may exceed the size limit of one call
      ansible.builtin.raw: printf {{ 'x' * 70000 }} | wc -c
      register: seen
      failed_when: seen.stdout | int != 70000

    - name: A command that takes too long is killed
      ansible.builtin.raw: sleep 600
      vars:
        ansible_blixard_command_timeout: 1
      register: seen
      ignore_errors: true

    - name: The timeout fails the task, and the message names the variable
      ansible.builtin.assert:
        that: "'ansible_blixard_command_timeout' in seen.msg"
