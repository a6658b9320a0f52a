---
# Form a cluster from hosts that have SSH and Python. Run the playbook again to apply changes or to
# add hosts:
#   ansible-playbook -i INVENTORY playbooks/bootstrap.yml
# The playbook runs on the inventory group blixard. To list the variables:
#   ansible-doc -t role blixard.core.node blixard.core.cluster
- name: Form a cluster from the hosts
  hosts: blixard
  become: true
  gather_subset: [min]
  vars:
    dist: "{{ playbook_dir }}/../.cache/dist"
    blixard_wheel: "{{ dist }}/{{ built.stdout | regex_search('filename=(\\S+)', '\\1') | first }}"
  pre_tasks:
    - name: Build Blixard from this checkout
      ansible.builtin.command:
        argv:
          - "{{ ansible_playbook_python }}"
          - -m
          - pip
          - wheel
          - --disable-pip-version-check
          - --no-deps
          - --wheel-dir={{ dist }}
          - "{{ playbook_dir }}/.."
      delegate_to: localhost
      run_once: true
      become: false
      register: built
      changed_when: false
      check_mode: false
  roles:
    - blixard.core.node
    - blixard.core.cluster
