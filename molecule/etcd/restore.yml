---
- name: Back up between two changes
  hosts: node2
  gather_facts: false
  tasks:
    - name: Create a volume
      blixard.core.blixard_volume:
        name: earlier
        size: 16MiB

    - name: Run the backup job once more than the number of retained backups
      ansible.builtin.command:
        argv: [systemctl, start, blixard-etcd-backup.service]
      loop: [1, 2, 3]
      loop_control:
        pause: 1 # backup names have a resolution of one second
      changed_when: true

    - name: Check that two backups are retained
      ansible.builtin.command:
        argv: [find, /var/backups/blixard-etcd, -type, f, -perm, "600"]
      register: backups
      changed_when: false
      failed_when: backups.stdout_lines | length != 2

    - name: Write a key that no backup has
      ansible.builtin.command:
        argv: "{{ etcdctl + as_client + ['put', '/later', 'yes'] }}"
      changed_when: true

    - name: Create a token that no backup has
      blixard.core.blixard_token:
        name: later
        role: viewer
      no_log: true

- name: Restore the newest backup
  ansible.builtin.import_playbook: blixard.core.restore_etcd
  vars:
    blixard_etcd_restore_host: node2
    blixard_etcd_restore_file: "{{ hostvars.node2.backups.stdout_lines | max }}"

- name: Verify the hosts
  hosts: blixard
  gather_facts: false
  tasks:
    - name: Check that the members are the same
      ansible.builtin.import_tasks: tasks/members.yml
      vars:
        members: [node1, node2, node4]

    - name: Check that no member has the later key
      ansible.builtin.command:
        argv: "{{ etcdctl + as_client + ['get', '/later'] }}"
      register: later
      changed_when: false
      failed_when: later.rc != 0 or later.stdout | length > 0
      when: inventory_hostname != 'node3'

    - name: Check that each daemon knows the earlier volume, and not the later token
      ansible.builtin.command:
        argv: [blixard, "{{ item.noun }}", list, --output, json]
      loop:
        - {noun: volume, name: earlier, known: true}
        - {noun: token, name: later, known: false}
      loop_control:
        label: "{{ item.noun }}"
      register: known
      changed_when: false
      failed_when: known.rc != 0 or (item.name | to_json in known.stdout) != item.known

    - name: Check that each daemon accepts changes again
      blixard.core.blixard_volume:
        name: after-{{ inventory_hostname }}
        size: 16MiB
