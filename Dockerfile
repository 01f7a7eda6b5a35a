# Dovetail with the conventions of the official images of Redis and Valkey: docker build -t dovetail .
# server/packaging/README.md describes how to use it.
ARG RUST=rust:1.100.1-bookworm
ARG BASE=debian:12-slim

FROM $RUST AS build
# Releases use `dist`, which is a few percent faster, and takes much longer to build.
ARG PROFILE=release
WORKDIR /source
COPY . .
RUN cargo x package static --profile "$PROFILE" \
    && mkdir /package \
    && tar --extract --strip-components=1 --directory /package --file target/release-artifacts/dovetail-*.tar.gz \
    && rm -r target

FROM $BASE

# The user comes first, or redis-tools would create it with another number. Debian 12 has the tools of Redis 7.0, under the
# BSD licence. Its checkers do not know newer files, and would "repair" them. The certificates are for message brokers,
# nc is for health checks, and setfacl is for the entry script.
RUN groupadd --system --gid 999 redis \
    && useradd --system --uid 999 --gid 999 --home-dir /data --shell /usr/sbin/nologin redis \
    && groupadd --system --non-unique --gid 999 valkey \
    && useradd --system --non-unique --uid 999 --gid 999 --home-dir /data --shell /usr/sbin/nologin valkey \
    && apt-get update \
    && DEBIAN_FRONTEND=noninteractive apt-get install --yes --no-install-recommends acl ca-certificates netcat-openbsd redis-tools \
    && apt-get clean \
    && rm -r /var/lib/apt/lists/* /usr/bin/redis-check-aof /usr/bin/redis-check-rdb

# With `sh -c redis-server`, dash would stay process 1 and ignore the signal to stop, so the server would be killed before it
# saves. bash replaces itself by its last command, as the shell of Redis's Alpine image does.
RUN ln --symbolic --force bash /bin/sh

# A new volume gets this mode, so it also works with `--user`. A sticky bit would keep one user from replacing another's snapshot.
RUN install --directory --owner redis --group redis --mode 777 /data

COPY --from=build /package/dovetail-server /package/dovetail-check /usr/bin/
COPY --from=build /package/LICENSE-* /package/copyright /package/*-notices /usr/share/doc/dovetail/
COPY server/packaging/docker-entrypoint.sh /usr/local/bin/

# The images of Redis and Valkey have all programs in this folder, and some health checks give the full path.
WORKDIR /usr/local/bin
RUN chmod 755 docker-entrypoint.sh \
    && ln -s dovetail-server /usr/bin/dovetail-sentinel \
    && for name in dovetail-server dovetail-sentinel redis-server redis-sentinel valkey-server valkey-sentinel; do \
        ln -s docker-entrypoint.sh $name; \
    done \
    && for project in redis valkey; do \
        ln -s /usr/bin/redis-cli $project-cli; \
        ln -s /usr/bin/redis-benchmark $project-benchmark; \
        ln -s /usr/bin/dovetail-check $project-check-aof; \
        ln -s /usr/bin/dovetail-check $project-check-rdb; \
    done

ENV PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin DOVETAIL_CONTAINER=yes
WORKDIR /data
VOLUME /data
EXPOSE 6379
# A server that loads a large dataset is not unhealthy: failures count only after the start period, or after the
# first success. A health check in a Compose file inherits that period.
HEALTHCHECK --interval=10s --timeout=5s --start-period=10m CMD ["dovetail-server", "--check-ready"]
ENTRYPOINT ["docker-entrypoint.sh"]
CMD ["dovetail-server"]
