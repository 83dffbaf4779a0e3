FROM scratch
COPY busybox /bin/busybox
COPY busybox /bin/sh
COPY root /
COPY --chown=70:70 root/seeded /owned
ENV OF_IMAGE=image REPLACED=image
ENTRYPOINT ["/start", "of-entrypoint"]
CMD ["of-cmd"]
