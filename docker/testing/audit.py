"""The final audit: every job succeeded, took effect once, and has a result with one id."""
from collections import Counter

from .client import Client
from .system import Failure, System, say


def audit(system: System, client: Client, database: str) -> None:
    """`database` is the service to query. It must be the primary, or have all data of the primary."""
    published = set(client.published)
    flaws: list[str] = []

    def check(what: str, wrong) -> None:
        if wrong:
            flaws.append(f"{what}: {len(wrong)}, such as {sorted(wrong)[:5]}")

    states = dict(system.sql(database, f"select key, state from gaia.job where key like '{client.run}-%'"))
    check("jobs that are missing in the ledger", published - states.keys())
    check("jobs that did not succeed", {f"{key} ({state})" for key, state in states.items() if state != "succeeded"})

    check("jobs without a result", published - client.outcomes.keys())
    check("jobs with another outcome", {key for key, seen in client.outcomes.items() if seen != {"succeeded"}})
    check("jobs whose results have different ids", {key for key, ids in client.ids.items() if len(ids) > 1})

    lines = Counter(system.inside("worker", "bash", "-c", f"cat /srv/files/{client.run}/*.log").splitlines())
    wanted = {key for number, key in enumerate(client.published) if client.appends(number)}
    check("missing lines in files", wanted - lines.keys())
    check("duplicate lines in files", {key for key, count in lines.items() if count > 1})
    # The last job may have reached the broker although the client did not get the confirm.
    last = f"{client.run}-{len(client.published)}"
    check("lines of jobs that were never published", lines.keys() - wanted - {last})

    # The store was killed too. A sample is enough, because each file needs a process.
    written = [key for number, key in enumerate(client.published) if client.writes(number)]
    for key in written[:: len(written) // 20 + 1]:
        path = f"data:{client.run}/{key.rpartition('-')[2]}"
        check("files in the bucket with another content", {system.inside("worker", "gaia", "file", "get", path, "-")} - {key})

    visits = sum(client.visits(number) for number in range(len(client.published)))
    if flaws:
        raise Failure("the audit failed:\n  " + "\n  ".join(flaws))
    say(
        f"audit passed: {len(published)} jobs, all succeeded; {len(wanted)} lines in files, no duplicates; {visits} pages visited; "
        f"{len(client.arrivals)} results for {len(client.outcomes)} jobs, one id each; "
        f"the client reconnected {client.reconnections} times")
