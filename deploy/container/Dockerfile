# At the top of an unpacked release, or after "make build":
#   docker build -f deploy/container/Dockerfile -t muster .
FROM scratch
COPY muster /usr/local/bin/muster
COPY LICENSE /LICENSE
# A new volume takes the owner of this directory.
COPY --chown=65532:65532 deploy/container/data /data
COPY --chown=65532:65532 deploy/container/data /backups
USER 65532:65532
ENV PATH=/usr/local/bin HOME=/data MUSTER_DATA_DIR=/data/server MUSTER_SAVE_DIR=/backups MUSTER_LISTEN=:7380
VOLUME /data /backups
EXPOSE 7380
# Without --ready, since some engines restart unhealthy containers, and that cannot bring back a quorum.
HEALTHCHECK --interval=10s --timeout=5s --start-period=5m CMD ["muster", "health"]
ENTRYPOINT ["muster"]
CMD ["server"]
