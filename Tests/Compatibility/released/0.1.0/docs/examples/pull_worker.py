#!/usr/bin/env python3
"""A pull worker for the subsystem demo. It needs GAIA_URL and GAIA_TOKEN; see docs/reference/pull-workers.md."""
import concurrent.futures, http.client, json, os, socket, sys, time, urllib.request, uuid

def handle(job, log):  # Your code. Nothing interrupts it. A long job must send progress, and stop if the response says so.
    log(f"greeting in attempt {job['attempt']}")  # Lines are sent each second, and with the outcome.
    return {"greeting": f"Hello, {job['payload']['name']}!"}

def post(path, **body):  # Repeats a request until it is answered. Returns {} if the lease or the job is lost.
    headers = {"Authorization": "Bearer " + os.getenv("GAIA_TOKEN", ""), "Content-Type": "application/json"}
    request = urllib.request.Request(os.environ["GAIA_URL"] + "/v1/workers" + path, json.dumps(body).encode(), headers)
    while True:
        try:
            if (answer := urllib.request.urlopen(request, timeout=10)).headers["X-Gaia-Fleet"]: return json.load(answer)
        except (OSError, http.client.HTTPException) as error:
            if getattr(error, "code", 500) < 500 and error.code not in (408, 429) and error.headers["X-Gaia-Fleet"]:
                return {} if path and error.code in (404, 409) else sys.exit(error.read().decode())
            print("trying again:", error, file=sys.stderr)
        time.sleep(1)  # Also after an answer without that header: it is from a proxy, and says nothing about the request.

def send(verb, **body): return post(f"/{me['worker']}/{verb}", epoch=me["epoch"], **body)

schema = {"type": "object", "required": ["name"], "properties": {"name": {"type": "string"}}}
types = [{"name": "demo.greet.v1", "summary": "Greets a person.", "schema": schema}]  # It gets no other jobs.
profile = {"name": f"python-{uuid.uuid4().hex[:8]}", "host": socket.gethostname(), "types": types}
me, threads = post("", **profile), concurrent.futures.ThreadPoolExecutor()
while (status := send("renew").get("status")) != "draining":
    if not status:  # The lease has ended.
        me = post("", **profile, previous=me["worker"])
    for job in send("claim?wait=5", request=str(uuid.uuid4())).get("jobs", []):
        claim, lines = {"id": job["id"], "token": job["token"], "log_offset": 0}, []
        work = threads.submit(handle, job, lambda text: lines.append(str(text)[:2000]))
        while not concurrent.futures.wait([work], timeout=0 if lines[100:] else min(1, me["heartbeat_ms"] / 1000)).done or lines[100:]:
            send("renew")
            if new := lines[:100]:  # More might not fit into a request.
                send("progress", jobs=[{**claim, "log": new}])
                claim["log_offset"], lines[:len(new)] = claim["log_offset"] + len(new), []
        outcome = {"kind": "permanent", "message": repr(error)} if (error := work.exception()) else {"output": work.result()}
        send("fail" if error else "complete", jobs=[{**claim, **outcome, "log": lines}])  # Without "kind", it is retried.
send("leave")
