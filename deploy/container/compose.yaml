# Three servers and two hosts. ../docs/guides/containers.md shows the first start.
x-container: &container
  restart: unless-stopped
  read_only: true
  cap_drop: [ALL]
  security_opt: [no-new-privileges]
  stop_grace_period: 1m

x-server: &server
  <<: *container
  image: ${MUSTER_IMAGE:-muster}
  environment:
    MUSTER_AUTO_REPAIR: "true"
    MUSTER_PEERS: n1=n1:7380,n2=n2:7380,n3=n3:7380
    MUSTER_SAVE_EVERY: 1h
    MUSTER_SAVE_DIR: /backups
    MUSTER_SECRET: ${MUSTER_SECRET:?put the output of 'muster secret new' into .env}

# The agent is root so that programs can be another user, who cannot read its token.
x-host: &host
  <<: *container
  image: ${MUSTER_HOST_IMAGE:-muster}
  entrypoint: [muster]
  command: [host, --state-dir=/data/host, --upload-dir=/data, --login=/run/secrets/invitation, "--user=65534:65534"]
  user: "0:0"
  # SYS_PTRACE lets the agent inspect the processes of that user, as for "muster world dump".
  cap_add: [CHOWN, DAC_OVERRIDE, FOWNER, KILL, SETGID, SETUID, SYS_PTRACE]
  # NCCL and data loaders need more than the default of 64 MB. Only the part in use takes memory.
  shm_size: 8gb
  tmpfs: ["/tmp:exec,mode=1777"]
  secrets: [invitation]
  healthcheck: {disable: true} # an agent has no port

services:
  n1: {<<: *server, command: [server, --node=n1], volumes: ["n1:/data", "n1-backups:/backups"]}
  n2: {<<: *server, command: [server, --node=n2], volumes: ["n2:/data", "n2-backups:/backups"]}
  n3: {<<: *server, command: [server, --node=n3], volumes: ["n3:/data", "n3-backups:/backups"]}
  h1: {<<: *host, hostname: h1, volumes: ["h1:/data"]}
  h2: {<<: *host, hostname: h2, volumes: ["h2:/data"]}

volumes: {n1: {}, n2: {}, n3: {}, n1-backups: {}, n2-backups: {}, n3-backups: {}, h1: {}, h2: {}}

secrets:
  invitation: {file: ./host.invitation}
