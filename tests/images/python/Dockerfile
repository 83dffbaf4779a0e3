FROM localhost/debian
# `pip install` finds the example's requirements installed, and needs no network.
RUN apt-get update && apt-get install -y --no-install-recommends python-is-python3 python3-pip python3-venv python3-flask python3-psycopg2 python3-rq gunicorn && rm -rf /var/lib/apt/lists/* \
 && cd /usr/lib/python3/dist-packages && mkdir psycopg2_binary-2.9.dist-info \
 && printf 'Metadata-Version: 2.1\nName: psycopg2-binary\nVersion: 2.9\n' > psycopg2_binary-2.9.dist-info/METADATA
ENV PIP_BREAK_SYSTEM_PACKAGES=1 PIP_NO_INDEX=1 LANG=C.UTF-8
# A virtual environment gets its packages from the rig of tests/servers.
ENV PIP_FIND_LINKS=https://wheels.test/ PIP_TRUSTED_HOST=wheels.test
CMD ["python3"]
