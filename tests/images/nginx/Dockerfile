FROM localhost/debian
RUN apt-get update && apt-get install -y --no-install-recommends nginx && rm -rf /var/lib/apt/lists/* \
 && ln -sf /dev/stdout /var/log/nginx/access.log && ln -sf /dev/stderr /var/log/nginx/error.log
STOPSIGNAL SIGQUIT
EXPOSE 80
HEALTHCHECK --interval=1s --retries=1 --start-period=1m CMD test ! -e /tmp/broken
CMD ["nginx", "-g", "daemon off;"]
