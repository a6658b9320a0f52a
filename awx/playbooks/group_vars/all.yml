---
# Lets a reader of the cluster's audit log find the job.
blixard_job: AWX job {{ awx_job_id | default('unknown') }}
