"""Reads the facts that release 0.1.0 had in other columns and tables, and returns them in the form of that release."""

from typing import Any

import psycopg

from release import rows

#: These only said when retention looks at a job next. gaia.job_batch replaces them: see `unlisted`.
RETENTION_COLUMNS = {"kept_as", "kept_from", "reviews"}
JOBS = """
    select to_jsonb(timing) || to_jsonb(revision) || to_jsonb(ordering) || to_jsonb(summary) || to_jsonb(family) || to_jsonb(job)
        || jsonb_build_object(
            'created_at', coalesce(family.created_at, job.created_at),
            'people', (select people from gaia.job_people where key = job.key and subsystem = job.subsystem),
            'ends_as', replace(ends_as, 'dropped', 'discarded'), 'ending_drops', (ends_as = 'dropped') is true,
            'is_undoing', (ending <> 'stopping') is true, 'is_replayed', (ending = 'replayed') is true)
    from gaia.job, gaia.job_deadline_of(job.subsystem, job.key) timing, gaia.job_revision_of(job.subsystem, job.key) revision,
        gaia.job_order_of(job.subsystem, job.key) ordering, gaia.job_steps_of(job.subsystem, job.key) summary,
        gaia.job_family_of(job.subsystem, job.key) family"""
SCHEDULES = """
    select to_jsonb(cron) || to_jsonb(option) || jsonb_build_object(
        'attempts_max', coalesce(max_attempts, 0), 'priority', coalesce(priority, 0), 'group_name', "group",
        'group_skips', (group_failure = 'skip') is true, 'expires_in', gaia.from_ms(expires_in_ms),
        'deadline', gaia.from_ms(deadline_ms), 'debounce', gaia.from_ms(debounce_ms),
        'debounce_max', gaia.from_ms(debounce_max_ms))
    from gaia.cron, jsonb_to_record(options) option (
        reply_to text, correlation_id text, headers jsonb, max_attempts int, backoff text, deadline_ms int8, expires_in_ms int8,
        priority int, "group" text, group_failure text, debounce_ms int8, debounce_max_ms int8)"""
USED_KEYS = """
    select jsonb_build_object('hash', hash, 'revision', revision, 'deleted_at', noted_at)
    from gaia.noted_key where reason = 'used'"""
PUBLICATIONS = """
    select jsonb_build_object('subsystem', subsystem, 'keys', array[key]) from gaia.scheduled_job where reason = 'answer'"""


def rows_with_moved_facts(url: str) -> dict[str, list[dict[str, Any]]]:
    """The rows of each table, and also the columns and tables of release 0.1.0."""
    queries = {"gaia.job": JOBS, "gaia.cron": SCHEDULES, "gaia.used_key": USED_KEYS, "gaia.pull_publication": PUBLICATIONS}
    with psycopg.connect(url) as connection:
        return rows(url) | {table: [row for (row,) in connection.execute(query.encode())] for table, query in queries.items()}


def unlisted(url: str) -> list[Any]:
    """The jobs that gaia.job_batch does not list exactly once, with their time and type. Searches and retention need that."""
    query = """
        select subsystem, key from (
            select subsystem, key, type collate "C", created_at, true from gaia.job
            union all
            select subsystem, unnest(keys), type, created_at, false from gaia.job_batch
        ) found (subsystem, key, type, created_at, is_job)
        group by subsystem, key, type, created_at having bool_or(is_job) and count(*) <> 2"""
    with psycopg.connect(url) as connection:
        return connection.execute(query).fetchall()
