# Used by the scenario `rolling` of docker/test.
services:
  worker:
    environment:
      # The test also sets an invalid value, to get a release that cannot start.
      GAIA_WORKER_PARK_S: ${GAIA_WORKER_PARK_S:-5}
    deploy:
      replicas: 3
