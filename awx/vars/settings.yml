---
# Override these with -e. docs/ansible/awx.md describes them.
awx_project_url: ""
awx_project_branch: ""
awx_project_credential: ""
awx_image: ""
awx_image_credential: ""
awx_organization: Default
awx_prefix: Blixard
awx_cluster_endpoint: "{{ lookup('ansible.builtin.env', 'BLIXARD_ENDPOINT') }}"
awx_cluster_token: "{{ lookup('ansible.builtin.env', 'BLIXARD_TOKEN') }}"
awx_cluster_ca_file: "{{ lookup('ansible.builtin.env', 'BLIXARD_CA_FILE') }}"
awx_ssh_user: root
awx_ssh_key_file: ""
awx_schedule: DTSTART:20260104T020000Z RRULE:FREQ=WEEKLY;INTERVAL=1;BYDAY=SU
awx_schedule_enabled: true
awx_approval_timeout: 172800
