---
# Verifies with the hosts' own tools, without querying Blixard.
- name: Verify the hosts
  hosts: blixard
  gather_facts: false
  tasks:
    - name: Check that the daemon is running and enabled
      ansible.builtin.command:
        argv: [systemctl, "{{ item }}", blixardd.service]
      loop: [is-active, is-enabled]
      changed_when: false

    - name: Check that the daemon listens on its ports
      ansible.builtin.command:
        argv: [ss, --tcp, --listening, --numeric, --no-header, "sport = :{{ item }}"]
      loop: [7001, 7002, 8001]
      register: listening
      changed_when: false
      failed_when: listening.stdout | length == 0

    - name: Check that libvirt runs guests with QEMU
      ansible.builtin.command:
        argv: [virsh, --connect, qemu:///system, domcapabilities]
      changed_when: false

    - name: Check that this host's CA signed the certificate of every other host
      ansible.builtin.command:
        argv:
          - openssl
          - s_client
          - -connect
          - "{{ item }}:8001"
          - -verify_hostname
          - "{{ item }}"
          - -CAfile
          - /var/lib/blixard/ca.pem
          - -verify_return_error
        stdin: Q # closes the connection
      loop: "{{ groups.blixard }}"
      changed_when: false

    - name: Check that no enrolment token was left
      ansible.builtin.command:
        argv: "{{ item }}"
      loop:
        - [journalctl, --quiet, --grep, "{{ token }}"]
        - [grep, -rahsoE, "{{ token }}", /etc, /root, /run/blixard, /tmp, /var]
      loop_control:
        label: "{{ item[0] }}"
      vars:
        token: blxe_[0-9a-f]{12}_[A-Za-z0-9_-]{43}
      register: tokens
      changed_when: false
      failed_when: tokens.rc not in [1, 2] # 2: a file vanished meanwhile

- name: Verify the guest
  hosts: blixard
  gather_facts: false
  tasks:
    - name: List the running guests
      ansible.builtin.command:
        argv: [virsh, --connect, qemu:///system, list, --name]
      register: guests
      changed_when: false

    - name: Check that exactly one host runs the guest
      ansible.builtin.assert:
        that: groups.blixard | map('extract', hostvars, ['guests', 'stdout_lines']) | flatten | select | length == 1
        quiet: true
      run_once: true
