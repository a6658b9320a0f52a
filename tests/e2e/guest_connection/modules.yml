---
- name: What needs Python in the guest
  hosts: all
  gather_facts: false
  vars:
    ansible_python_interpreter: /usr/bin/python3
  tasks:
    - name: A pipelined module is one call
      ansible.builtin.ping:
      vars:
        ansible_blixard_caller: pipelined

    - name: A module may be longer than one call takes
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

    - name: A file goes in
      ansible.builtin.copy:
        src: "{{ here }}/sent"
        dest: /root/a file
        mode: "0640"

    - name: It comes back, by a relative path
      ansible.builtin.fetch:
        src: a file
        dest: "{{ here }}/fetched"
        flat: true
