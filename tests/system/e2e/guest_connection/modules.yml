---
- name: Run tasks that need Python in the guest
  hosts: all
  gather_facts: false
  vars:
    ansible_python_interpreter: /usr/bin/python3
  tasks:
    - name: A pipelined module takes one call
      ansible.builtin.ping:
      vars:
        ansible_blixard_caller: pipelined

    - name: A module may exceed the size limit of one call
      ansible.builtin.command:
        cmd: wc -c
        stdin: "{{ 'x' * 1100000 }}"
        stdin_add_newline: false
      register: seen
      failed_when: seen.stdout | int != 1100000

    - name: A module runs as another user, without pipelining
      ansible.builtin.command: id -un
      become: true
      become_method: ansible.builtin.su
      become_user: alice
      vars:
        ansible_pipelining: false
      register: seen
      failed_when: seen.stdout != 'alice'

    - name: A file is copied into the guest
      ansible.builtin.copy:
        src: "{{ here }}/sent"
        dest: /root/a file
        mode: "0640"

    - name: The file is fetched back by a relative path
      ansible.builtin.fetch:
        src: a file
        dest: "{{ here }}/fetched"
        flat: true
