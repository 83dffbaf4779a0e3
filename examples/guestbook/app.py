"""A guestbook: entries are in PostgreSQL, and a worker counts their words through a queue in Redis."""

import os
from contextlib import closing
from pathlib import Path
from typing import Any

import psycopg2
from flask import Flask, Response, jsonify, request
from redis import Redis
from rq import Queue, Worker

app = Flask(__name__)
queue = Queue(connection=Redis.from_url(os.environ["REDIS_URL"]))


def query(sql: str, *values: object) -> list[tuple[Any, ...]]:
    with closing(psycopg2.connect(os.environ["DATABASE_URL"])) as connection, connection, connection.cursor() as cursor:
        cursor.execute(sql, values)
        return cursor.fetchall() if cursor.description else []


@app.get("/")
def entries() -> Response:
    rows = query("SELECT text, words FROM entries ORDER BY id")
    return jsonify(title=os.environ.get("TITLE", "Guestbook"), entries=[{"text": t, "words": w} for t, w in rows])


@app.post("/")
def sign() -> tuple[str, int]:
    [(entry,)] = query("INSERT INTO entries (text) VALUES (%s) RETURNING id", request.form["text"])
    queue.enqueue(count_words, entry)
    return "", 201


def count_words(entry: int) -> None:
    for (text,) in query("SELECT text FROM entries WHERE id = %s", entry):
        query("UPDATE entries SET words = %s WHERE id = %s", len(text.split()), entry)


@app.cli.command()
def work() -> None:
    Worker([queue], connection=queue.connection).work()


@app.cli.command()
def migrate() -> None:
    query("CREATE TABLE IF NOT EXISTS migrations (name text PRIMARY KEY)")
    for file in sorted(Path("migrations").glob("*.sql")):
        if not query("SELECT 1 FROM migrations WHERE name = %s", file.name):
            query(file.read_text() + "; INSERT INTO migrations VALUES (%s)", file.name)
            print(f"applied {file.name}")
