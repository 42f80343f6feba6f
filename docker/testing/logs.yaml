# Used by docker/test. Its audit counts appended lines, and a bucket cannot append. So the workers also share a directory.
services:
  worker:
    environment:
      GAIA_FILE_ROOTS: data=s3://gaia/data,logs=/srv/files
    volumes: [logs:/srv/files]

volumes:
  logs:
