"""Places that hold named objects: a folder, an S3 bucket, and encryption on top of either."""
