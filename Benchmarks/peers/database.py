"""What the peers on PostgreSQL share."""

import os

import psycopg
from psycopg import sql

URL = os.environ["PEER_DATABASE_URL"]
SCHEMA = os.environ["PEER_QUEUE"]


def value(query):
    with psycopg.connect(URL) as connection:
        return connection.execute(query).fetchone()[0]


def describe_server():
    server, fsync, commit = (value(f"show {setting}") for setting in ("server_version", "fsync", "synchronous_commit"))
    return f"PostgreSQL {server.split()[0]}, fsync {fsync}, synchronous_commit {commit}"


def wal_bytes():
    return value("select (pg_current_wal_insert_lsn() - '0/0')::int8")


def create_schema():
    _run("create schema {}")


def drop_schema():
    _run("drop schema if exists {} cascade")


def _run(statement):
    with psycopg.connect(URL) as connection:
        connection.execute(sql.SQL(statement).format(sql.Identifier(SCHEMA)))
