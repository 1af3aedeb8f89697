"""File connectors for local disks, HDFS, S3 and any other file system that fsspec supports."""
