"""Serves an S3 bucket with the operations of a store's directory. Runs only in the IO process.

`bucket_file` reads the endpoint and the credentials, and `client` makes the S3 requests with boto3.
`server` receives the daemon's requests, and `operations` performs them, with `downloads` and
`uploads` for the data.
"""
