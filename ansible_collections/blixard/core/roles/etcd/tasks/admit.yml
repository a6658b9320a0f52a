---
- name: Join etcd
  environment:
    ETCDCTL_ENDPOINTS: >-
      {{ (blixard_etcd_present | map(attribute='url')
          or [hostvars[blixard_etcd_founder].blixard_etcd_client_url]) | join(',') }}
  any_errors_fatal: true
  block:
    - name: Add the member as a learner
      ansible.builtin.command:
        argv: ["{{ blixard_etcd_tool }}", admit, "{{ blixard_etcd_name }}", "{{ blixard_etcd_url }}:2380"]
      register: blixard_etcd_admitted
      changed_when: true

    - name: Start the member
      ansible.builtin.command:
        argv: ["{{ blixard_etcd_tool }}", begin, existing, "{{ blixard_etcd_admitted.stdout }}"]
      changed_when: true

    - name: Promote the member once it has caught up
      ansible.builtin.command:
        argv: ["{{ blixard_etcd_tool }}", promote, "{{ blixard_etcd_url }}:2380"]
      changed_when: true
