"""Keeps notes in the PostgreSQL of its own region. What a replica refuses is replayed in the primary region."""

import os
from contextlib import closing
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import psycopg2
from psycopg2.errors import ReadOnlySqlTransaction

DATABASE = "postgresql://app@{ATOLL_REGION}.db.{ATOLL_APP}.internal/postgres".format_map(os.environ)


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        # Some GETs write too, and no route can know which.
        self.query("insert into visits values (now()) returning 'welcome'" if self.path == "/visit" else "select text from notes")

    def do_POST(self) -> None:
        self.query("insert into notes values (%s) returning 'saved'", self.rfile.read(int(self.headers["content-length"])).decode())

    def query(self, sql: str, *values: str) -> None:
        body = b""
        try:
            with closing(psycopg2.connect(DATABASE)) as connection, connection, connection.cursor() as cursor:
                cursor.execute(sql, values)
                body = "".join(f"{text}\n" for (text,) in cursor).encode()
            self.send_response(200)
        except ReadOnlySqlTransaction:
            self.send_response(409)
            self.send_header("Atoll-Replay", f"region={os.environ['PRIMARY_REGION']}")
        self.send_header("Content-Type", "text/plain; charset=utf-8")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
