---
- name: Report that a certificate would be issued
  ansible.builtin.debug:
    msg: would get a {{ blixard_etcd_kind }} certificate
  changed_when: true
  when: ansible_check_mode

- name: Issue the certificate
  when: not ansible_check_mode
  block:
    - name: Create a certificate signing request
      ansible.builtin.command:
        argv: "{{ [blixard_etcd_tool, 'request', blixard_etcd_kind] + blixard_etcd_subjects[blixard_etcd_kind] }}"
      vars:
        blixard_etcd_subjects: {client: ["node {{ blixard_etcd_name }}"], member: []}
      register: blixard_etcd_request
      changed_when: true

    - name: Sign the request
      ansible.builtin.command:
        argv: ["{{ blixard_etcd_tool }}", sign, "{{ blixard_etcd_kind }}", "{{ blixard_etcd_own.address }}"]
        stdin: "{{ blixard_etcd_request.stdout }}"
      delegate_to: "{{ blixard_etcd_keeper.host }}"
      register: blixard_etcd_signed
      changed_when: true

    - name: Read the CA certificate
      ansible.builtin.slurp:
        src: "{{ blixard_etcd_files }}/ca.pem"
      delegate_to: "{{ blixard_etcd_keeper.host }}"
      run_once: true
      register: blixard_etcd_authority

    - name: Store the certificates
      ansible.builtin.copy:
        content: "{{ item.text }}"
        dest: "{{ blixard_etcd_files }}/{{ item.name }}.pem"
        mode: "0644"
      loop:
        - {name: ca, text: "{{ blixard_etcd_authority.content | b64decode }}"}
        - {name: "{{ blixard_etcd_kind }}", text: "{{ blixard_etcd_signed.stdout }}\n"}
      loop_control:
        label: "{{ item.name }}"
      diff: false
