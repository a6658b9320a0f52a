---
- name: Collect the etcd status of the hosts
  ansible.builtin.include_tasks: survey.yml

- name: Fail if a preflight check failed
  ansible.builtin.fail:
    msg: "Cannot restore etcd: {{ blixard_etcd_restore_objections | join('; ') }}"
  run_once: true
  when: blixard_etcd_restore_objections | length > 0

- name: Restore etcd
  any_errors_fatal: true
  when: not ansible_check_mode
  block:
    - name: Check and unpack the backup
      ansible.builtin.command:
        argv: ["{{ blixard_etcd_tool }}", unpack, "{{ blixard_etcd_restore_file }}"]
      changed_when: true
      when: inventory_hostname == blixard_etcd_restore_host

    - name: Stop the daemons
      ansible.builtin.systemd_service:
        name: blixardd.service
        state: stopped
      when: blixard_etcd_own.is_node

    - name: Make the daemons pause backups and cleanup when they start
      ansible.builtin.copy:
        dest: "{{ (blixard_settings | default({})).node.data_dir | default('/var/lib/blixard') }}/state-restored"
        content: ""
        mode: "0600"
      when: blixard_etcd_own.is_node

    - name: Stop the members, and set their data aside
      ansible.builtin.command:
        argv: ["{{ blixard_etcd_tool }}", set_aside]
      changed_when: true
      when: blixard_etcd_own.url | length > 0

    - name: Create a new etcd cluster from the backup
      ansible.builtin.command:
        argv: ["{{ blixard_etcd_tool }}", restore]
      changed_when: true
      when: inventory_hostname == blixard_etcd_restore_host

    - name: Add the other members
      ansible.builtin.include_tasks: main.yml

    - name: Start the daemons
      ansible.builtin.systemd_service:
        name: blixardd.service
        state: started
      when: blixard_etcd_own.is_node

    - name: Wait until the daemons are ready
      blixard.core.blixard_node_info:
        name: "{{ blixard_etcd_name }}"
        wait: true
        transport: target
      environment: "{{ blixard_settings | default({}) | blixard.core.host_environment }}"
      when: blixard_etcd_own.is_node
