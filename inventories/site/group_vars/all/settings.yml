---
site_image: debian:13
site_postgresql_version: 17 # the version that this image installs
site_root_disk_size: 10GiB
site_ssh_keys: [~/.ssh/id_ed25519.pub] # for the teams that have no ssh_keys of their own
site_lan: lan # the network on which clients reach the web servers
site_vm_retention: 7d # how long a deleted VM can be undeleted, in the whole cluster

# Keep this directory outside version control.
site_token_directory: ~/.config/blixard/tokens

site_smtp_host: mail.example.com
site_smtp_port: 587
site_mail_sender: blixard@example.com
site_mail_recipients: [ops@example.com]
# If the mail server needs a login, define vault_smtp_username and vault_smtp_password with
#   ansible-vault create group_vars/all/vault.yml
