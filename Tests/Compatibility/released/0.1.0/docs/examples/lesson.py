#!/usr/bin/env python3
"""Three sessions do a lesson of ten tasks. Tasks whose paths overlap never run at the same time.

Run ./gaia up, and paste its export lines into a second terminal. There:

    TOKEN=$(./gaia token add my-sessions --grant work:session --grant enqueue:session)
    GAIA_TOKEN=$TOKEN docs/examples/lesson.py

The sessions only pretend to work. Real ones use gaia mcp; see docs/how-to/mcp.md.
"""
import concurrent.futures, http.client, json, os, socket, sys, threading, time, urllib.request, uuid

TASKS = [
    ("Write the lexer", "src/parser/lexer.py"),
    ("Write the grammar", "src/parser/grammar.py"),
    ("Rename the parser's types", "src/parser"),
    ("Write the evaluator", "src/evaluator.py"),
    ("Report division by zero", "src/evaluator.py"),
    ("Add a command line", "src/main.py"),
    ("Test the parser", "tests/parser"),
    ("Test the evaluator", "tests/evaluator"),
    ("Format the tests", "tests"),
    ("Write the manual", "README.md"),
]
# A key runs only once, so each run has a new lesson with new keys.
LESSON = f"calculator-{uuid.uuid4().hex[:6]}"
finished, stop = set(), threading.Event()


def post(path, **body):
    """Repeats a request that gets no answer, or a status of 5xx."""
    headers = {"Authorization": "Bearer " + os.environ["GAIA_TOKEN"], "Content-Type": "application/json"}
    request = urllib.request.Request(os.environ["GAIA_URL"] + path, json.dumps(body).encode(), headers)
    for _ in range(10):
        try:
            if (answer := urllib.request.urlopen(request, timeout=10)).headers["X-Gaia-Fleet"]:
                return json.load(answer)
        except (OSError, http.client.HTTPException) as error:
            if getattr(error, "code", 500) < 500 and error.headers["X-Gaia-Fleet"]:
                sys.exit(error.read().decode())
            print("trying again:", error, file=sys.stderr)
        time.sleep(1)  # Also after an answer without that header: it is from a proxy, and says nothing about the request.
    sys.exit("gaia web does not answer; check GAIA_URL")


def session(name):
    me = post("/v1/workers", name=f"{name}-{LESSON}", host=socket.gethostname(), subsystems=["session"], kind="example",
              lesson=LESSON, capabilities=[LESSON])

    def send(verb, **body):
        return post(f"/v1/workers/{me['worker']}/{verb}", epoch=me["epoch"], **body)

    while len(finished) < len(TASKS) and not stop.is_set() and send("renew")["status"] != "draining":
        for job in send("claim?wait=1", request=str(uuid.uuid4()))["jobs"]:
            task, claim = job["payload"], {"id": job["id"], "token": job["token"]}
            if task.get("lesson") != LESSON:  # A lesson is only a preference. Leave real tasks to real sessions.
                send("release", jobs=[claim])
                time.sleep(0.3)
                continue
            print(f"{name:5} starts   {task['title']} ({task['paths'][0]})\n", end="", flush=True)
            send("progress", jobs=[{**claim, "fraction": 0.5, "note": "half done"}])
            time.sleep(0.3)
            print(f"{name:5} finishes {task['title']}\n", end="", flush=True)
            send("complete", jobs=[{**claim, "output": {"summary": f"done by {name}"}}])
            finished.add(job["id"])
    send("leave")


for variable in ("GAIA_URL", "GAIA_TOKEN"):
    if variable not in os.environ:
        sys.exit(f"{variable} is not set.\n\n{__doc__}")
for number, (title, path) in enumerate(TASKS, 1):
    # The capability keeps real sessions away from these tasks. The priority puts them before real tasks.
    payload = {"title": title, "lesson": LESSON, "paths": [path], "capabilities": [LESSON]}
    post("/v1/jobs", type="session.task.v1", key=f"{LESSON}-{number}", payload=payload, priority=100)
with concurrent.futures.ThreadPoolExecutor(3) as threads:
    try:
        for ended in concurrent.futures.as_completed([threads.submit(session, name) for name in ("ada", "grace", "linus")]):
            ended.result()
    finally:
        stop.set()
print(f"{len(finished)} of {len(TASKS)} tasks are done. See: gaia lesson show {LESSON}")
