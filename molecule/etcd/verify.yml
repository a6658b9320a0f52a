---
- name: Verify etcd
  hosts: node1,node2,node3
  gather_facts: false
  tasks:
    - name: Check the etcd membership
      ansible.builtin.import_tasks: tasks/members.yml
      vars:
        members: [node1, node2, node3]

    - name: Check that etcd has the cluster's log and the liveness key of this host's daemon
      ansible.builtin.command:
        argv: "{{ etcdctl + as_client + ['get', '--prefix', '--keys-only', '/blixard/'] }}"
      register: found
      changed_when: false
      failed_when: >-
        '/blixard/log/' not in found.stdout or '/blixard/live/nodes/' ~ inventory_hostname not in found.stdout

    - name: Check that the daemon keeps no log of its own
      ansible.builtin.stat:
        path: /var/lib/blixard/raft
      register: own
      failed_when: own.stat.exists

    - name: Check that a client certificate is valid only on the client port, and that every port requires one
      ansible.builtin.command:
        argv: "{{ ['curl', '--http1.1', '--fail', '--cacert', files ~ 'ca.pem', item.url ~ '/version'] + shown }}"
      vars:
        shown: >-
          {{ ['--cert', files ~ item.shows ~ '.pem', '--key', files ~ item.shows ~ '.key'] if item.shows else [] }}
        files: /etc/blixard/etcd/
      loop:
        - {url: "https://127.0.0.1:2379", shows: client, opens: true}
        - {url: "https://127.0.0.1:2379", shows: "", opens: false}
        - {url: "http://127.0.0.1:2379", shows: "", opens: false}
        - {url: "https://127.0.0.1:2380", shows: member, opens: true}
        - {url: "https://127.0.0.1:2380", shows: client, opens: false}
        - {url: "https://127.0.0.1:2380", shows: "", opens: false}
      loop_control:
        label: "{{ item.url }} {{ item.shows }}"
      register: asked
      changed_when: false
      failed_when: (asked.rc == 0) != item.opens

    - name: Check that etcd compacts its history
      ansible.builtin.command:
        argv: [journalctl, --quiet, --unit, etcd.service, --grep, 'auto-compaction-retention":"1h0m0s']
      changed_when: false

    - name: Check that only their owners can read the keys
      ansible.builtin.command:
        argv: [find, /etc/blixard/etcd, -name, "*.key", -perm, "600"]
      register: private
      changed_when: false
      failed_when: private.stdout_lines | length != 3

    - name: Check that no key or token is in the journal, and no token in a file
      ansible.builtin.command:
        argv: "{{ item }}"
      loop:
        - [journalctl, --quiet, --grep, "PRIVATE[ ]KEY|{{ token }}"] # [ ] avoids matching this task
        - [grep, -rahsoE, "{{ token }}", /etc, /root, /run/systemd/system]
      loop_control:
        label: "{{ item[0] }}"
      vars:
        token: blxe_[0-9a-f]{12}_[A-Za-z0-9_-]{43}
      register: secrets
      changed_when: false
      failed_when: secrets.rc != 1
