# syntax=docker/dockerfile:1
# Each step fails unless the feature before it works as with BuildKit.
FROM scratch AS Base
COPY --from=atoll-system-tools / /
RUN ["/bin/busybox", "--install", "-s", "/bin"]
WORKDIR /app

FROM base AS source
COPY files/kept/text /text

FROM base AS mounts
RUN --mount=type=bind,from=source,target=/in cp /in/text of-stage

FROM base AS context
RUN --mount=type=bind,source=files/kept/text,target=text --mount=type=bind,source=atoll.toml,target=other cp text of-context

FROM base AS untyped
RUN --mount=src=files,target=/in cp /in/kept/text of-untyped

FROM base AS heredoc
RUN <<END
echo one >of-heredoc
END

FROM base AS features
ARG TARGETARCH
COPY <<END processor
$TARGETARCH \$host
END
COPY --link --chmod=+x files/left-out.txt tool
COPY --chmod=640 atoll.toml octal
COPY --exclude=*.txt files some
COPY --parents files/kept/text tree/
RUN set -ex; grep -F '64 $host' processor; [ "$(stat -c %a tool octal | xargs)" = "755 640" ]; [ "$(ls some)" = kept ]; ls tree/files/kept/text
RUN --mount=type=cache,target=/cache,sharing=locked touch /cache/file
RUN --mount=type=cache,target=/cache --mount=type=secret,id=TOKEN ls /cache/file && grep -q 12345 /run/secrets/TOKEN
RUN nc -w 20 conda.anaconda.org 443 -e true
RUN --network=none ! nslookup conda.anaconda.org
RUN awk '$2 == 0 { exit 1 }' /proc/self/uid_map && ! unshare -U true
USER 1000
RUN --mount=type=secret,id=TOKEN,env=VALUE [ "$VALUE" = 12345 ]

FROM features
COPY --from=mounts /app .
COPY --from=context /app .
COPY --from=untyped /app .
COPY --from=heredoc /app .
CMD ["httpd", "-f", "-p", "8080"]
