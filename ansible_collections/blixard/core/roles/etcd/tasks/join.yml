---
# The token is kept out of the output. Its only file is in memory, and is deleted after the start.
- name: Start the daemon with a token
  vars:
    ansible_pipelining: true
    blixard_drop_in_directory: /run/systemd/system/blixardd.service.d
  block:
    - name: Create an enrolment token
      ansible.builtin.command:
        argv: "{{ ['blixard', 'cluster', 'token', 'create', '--quiet', '--ttl', '15m'] + blixard_role_option }}"
      environment: "{{ blixard_settings | default({}) | blixard.core.host_environment }}"
      vars:
        blixard_role_option: "{{ ['--role', blixard_member_role] if blixard_member_role else [] }}"
      delegate_to: "{{ blixard_etcd_seed }}"
      register: blixard_etcd_token
      changed_when: true
      failed_when: false
      no_log: true

    - name: Fail if no token was created
      ansible.builtin.fail:
        msg: "{{ inventory_hostname }} did not join: {{ blixard_etcd_token.stderr }}"
      when: blixard_etcd_token.rc != 0

    - name: Pass the token to the daemon
      ansible.builtin.command:
        argv: [sh, -c, 'mkdir -p "$0" && umask 077 && cat >"$0/join.token"', "{{ blixard_drop_in_directory }}"]
        stdin: "{{ blixard_etcd_token.stdout }}"
      changed_when: true
      no_log: true

    - name: Configure the addresses to join
      ansible.builtin.copy:
        content: |
          [Service]
          Environment=BLIXARD_CLUSTER_JOIN={{ blixard_join_addresses | join(',') }}
          Environment=BLIXARD_CLUSTER_JOIN_TOKEN_FILE={{ blixard_drop_in_directory }}/join.token
        dest: "{{ blixard_drop_in_directory }}/join.conf"
        mode: "0644"
      vars:
        blixard_join_addresses: >-
          {{ (blixard_etcd_cluster.stdout | from_json).members | map(attribute='address')
             | map('regex_replace', '[0-9]+$', blixard_api_port | string) }}

    - name: Start the daemon
      ansible.builtin.systemd_service:
        name: blixardd.service
        state: restarted
        daemon_reload: true

    - name: Wait until the node has joined
      ansible.builtin.wait_for:
        path: "{{ blixard_etcd_node_data }}/pki"
        timeout: 180
        msg: "{{ inventory_hostname }} did not join: see journalctl -u blixardd on that host"
  always:
    - name: Remove the token
      ansible.builtin.file:
        path: "{{ blixard_drop_in_directory }}/{{ item }}"
        state: absent
      loop: [join.conf, join.token]
