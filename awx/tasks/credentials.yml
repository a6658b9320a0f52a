---
- name: Define the credential type
  awx.awx.credential_type:
    name: Blixard
    description: Access to the API of a Blixard cluster
    kind: cloud
    inputs:
      fields:
        - id: endpoint
          label: Endpoints
          help_text: https://HOST:8001 for several nodes, separated by commas
          type: string
        - id: token
          label: API token
          help_text: From "blixard token create --name awx --role operator"
          type: string
          secret: true
        - id: ca
          label: CA certificate
          help_text: The content of /var/lib/blixard/ca.pem on a node
          type: string
          multiline: true
      required: [endpoint, token, ca]
    # AWX fills in these templates when it starts a job.
    injectors:
      env:
        BLIXARD_ENDPOINT: !unsafe "{{ endpoint }}"
        BLIXARD_TOKEN: !unsafe "{{ token }}"
        BLIXARD_CA_FILE: !unsafe "{{ tower.filename.ca }}"
      file:
        template.ca: !unsafe "{{ ca }}"
  register: awx_credential_type

# AWX never returns a secret, so the module cannot compare it. The fingerprint in the description
# makes it update a credential exactly when the secret has changed.
- name: Store the API credential
  awx.awx.credential:
    name: "{{ awx_prefix }} API"
    description: Token fingerprint {{ (awx_cluster_token | hash('sha256'))[:12] }}
    organization: "{{ awx_organization }}"
    credential_type: Blixard
    update_secrets: false
    inputs:
      endpoint: "{{ awx_cluster_endpoint }}"
      token: "{{ awx_cluster_token }}"
      ca: "{{ lookup('ansible.builtin.file', awx_cluster_ca_file | expanduser | realpath) }}"
  register: awx_api_credential
  when: not awx_pending

# Without a key file, the credential that was entered in AWX is kept.
- name: Store the SSH credential
  awx.awx.credential:
    name: "{{ awx_prefix }} SSH"
    description: "{{ 'Key fingerprint ' ~ (key | hash('sha256'))[:12] if awx_ssh_key_file else omit }}"
    organization: "{{ awx_organization }}"
    credential_type: Machine
    update_secrets: false
    inputs: "{{ {'username': awx_ssh_user, 'ssh_key_data': key} if awx_ssh_key_file else omit }}"
  vars:
    key: >-
      {{ lookup('ansible.builtin.file', awx_ssh_key_file | expanduser | realpath, rstrip=false)
         if awx_ssh_key_file else '' }}
  register: awx_ssh_credential
