"""Keeps users in PostgreSQL."""

import os
from contextlib import closing

import psycopg2
from flask import Flask

app = Flask(__name__)


def count(statement, name):
    with closing(psycopg2.connect(os.environ["DATABASE_URL"])) as database, database, database.cursor() as cursor:
        cursor.execute("create table if not exists users (name text)")
        cursor.execute(statement, [name])
        return str(cursor.rowcount)


@app.get("/sign-up/<name>")
def sign_up(name):
    return count("insert into users values (%s)", name)


@app.get("/sign-in/<name>")
def sign_in(name):
    return count("select from users where name = %s", name)
