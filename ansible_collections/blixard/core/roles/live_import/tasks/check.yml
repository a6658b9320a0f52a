---
# A VM that was renamed during its import still uses the directory with its first name.
- name: Refuse the key directory of an import from another host
  ansible.builtin.command:
    argv:
      - sh
      - -c
      - '[ ! -e "$0/config" ] || grep -qxF "$1" "$0/config" || { echo "$0 $2" >&2; exit 1; }'
      - "{{ blixard_import_node_directory }}"
      - HostName {{ blixard_import_login.HostName | to_json }}
      - belongs to an import from another host. Choose another name, or delete the directory if that import is over.
  changed_when: false
  check_mode: false

# Only a login proves that the node can read the source, so check mode also installs the key, and removes it again.
- name: Give the node access, and plan the VM
  check_mode: false
  diff: false
  block:
    - name: Create the directory for the node's key
      ansible.builtin.file:
        path: "{{ blixard_import_node_directory }}"
        state: directory
        mode: "0700"

    - name: Create a key that never leaves the node
      ansible.builtin.shell:
        cmd: '[ -e key ] || ssh-keygen -q -t ed25519 -N "" -C "" -f key; ssh-keygen -y -f key'
        chdir: "{{ blixard_import_node_directory }}"
      register: blixard_import_public_key
      changed_when: true

    - name: Copy the program to the source host
      ansible.builtin.copy:
        src: source/{{ item }}
        dest: "{{ blixard_import_source_directory }}/"
        mode: "0600"
        directory_mode: "0700"
      loop: [hypervisors.py, sparse_nbd.py, disks.py, __main__.py]
      delegate_to: "{{ blixard_import_host }}"

    - name: Check the source VM, and authorize the key
      ansible.builtin.command:
        argv: >-
          {{ blixard_import_program
             + ['prepare', blixard_import_vm | string, blixard_import_login.User, blixard_import_public_key.stdout] }}
      delegate_to: "{{ blixard_import_host }}"
      changed_when: true

    # The .pub files can be missing or outdated.
    - name: Derive the source host's public keys
      ansible.builtin.shell:
        cmd: 'for key in /etc/ssh/ssh_host_*_key; do ssh-keygen -y -f "$key" || cat "$key.pub"; done'
      delegate_to: "{{ blixard_import_host }}"
      register: blixard_import_host_keys
      changed_when: false
      failed_when: blixard_import_host_keys.stdout is falsy

    - name: Pin the source host's keys
      ansible.builtin.copy:
        content: |
          {% for key in blixard_import_host_keys.stdout_lines %}
          source {{ key }}
          {% endfor %}
        dest: "{{ blixard_import_node_directory }}/known_hosts"
        mode: "0600"

    - name: Store the source host's address
      ansible.builtin.copy:
        content: |
          {% for option, value in blixard_import_login.items() %}
          {{ option }} {{ value | string | to_json }}
          {% endfor %}
        dest: "{{ blixard_import_node_directory }}/config"
        mode: "0600"

    - name: Make the key and the address survive a power loss
      ansible.builtin.command:
        cmd: sync key known_hosts config . .. ../..
        chdir: "{{ blixard_import_node_directory }}"
      changed_when: false

    - name: Check that the cluster accepts the VM
      ansible.builtin.import_tasks: create.yml
      check_mode: true
  rescue:
    - name: Remove the access after a failed check
      ansible.builtin.include_tasks: undo.yml
      when: blixard_import_phase == 'prepared' or not ansible_check_mode

    - name: Report the failed check
      ansible.builtin.fail:
        msg: "Nothing was imported: {{ ansible_failed_result.stderr | default(ansible_failed_result.msg, true) }}"

- name: Remove the access after check mode
  ansible.builtin.include_tasks: undo.yml
  when: ansible_check_mode and blixard_import_phase == 'prepared'
