# A stand-in for Redis's official image, which leaves a volume as that image does.
ARG BASE=debian:12-slim
FROM $BASE
RUN apt-get update \
    && apt-get install --yes --no-install-recommends redis-tools \
    && install --directory --owner 999 --group 999 /data \
    && ln -sf bash /bin/sh \
    && ln -s redis-check-rdb /usr/bin/redis-server
COPY enter redis-server /usr/local/bin/
WORKDIR /data
VOLUME /data
ENTRYPOINT ["enter"]
