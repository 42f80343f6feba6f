#!/usr/bin/env python3
"""A pull worker whose jobs have steps. It needs GAIA_URL and GAIA_TOKEN; see docs/reference/pull-workers.md."""
import concurrent.futures, http.client, json, os, socket, sys, time, urllib.request, uuid

def order(steps, order):  # Your code. Each attempt starts here, and skips the steps that are recorded.
    payment = steps.step("charge", lambda key: charge(order, key), repeatable=False)
    approval = steps.wait("signal", "approved", within_ms=3 * 86_400_000)
    steps.wait("sleep", "cool-off", for_ms=order.get("cool_off_ms", 86_400_000))
    return steps.wait("call", "ship", job={"type": "demo.ship.v1", "payload": {"payment": payment, "approval": approval}})

def charge(order, idempotency_key):
    print("charging", idempotency_key, flush=True)
    return {"cents": order["cents"]}

def ship(steps, parcel):
    return {"shipped": parcel}

class Waiting(BaseException):  # Not an Exception, so that handlers do not catch it by accident.
    pass

class Failure(Exception):
    def __init__(self, code, message):
        super().__init__(message)
        self.code = code

class Steps:
    def __init__(self, job):
        self.job, self.used = job, set()

    def step(self, name, body, repeatable=True):
        step = self.recorded(name) or (None if repeatable else self.send("start", name))
        if not step or step["state"] == "started":
            key = self.job["step_keys"].get(name, f"{self.job['idempotency_key']}/{name}")
            step = self.send("record", name, output=body(key))
        return self.result(step)

    def wait(self, action, name, **members):
        return self.result(self.recorded(name) or self.send(action, name, **members))

    def recorded(self, name):
        if name in self.used:
            raise Failure("step.repeated", f"the step '{name}' was used twice in one attempt; give each step its own name")
        self.used.add(name)
        return self.job["steps"].get(name)

    def send(self, action, name, **members):
        return send("step", id=self.job["id"], token=self.job["token"], action=action, name=name, **members)

    def result(self, step):
        if step["state"] == "waiting":
            raise Waiting
        if "error" in step:
            raise Failure(step["error"]["code"], step["error"]["message"])
        return step["output"]

def post(path, **body):  # Repeats a request until it is answered.
    headers = {"Authorization": "Bearer " + os.getenv("GAIA_TOKEN", ""), "Content-Type": "application/json"}
    request = urllib.request.Request(os.environ["GAIA_URL"] + "/v1/workers" + path, json.dumps(body).encode(), headers)
    while True:
        try:
            if (answer := urllib.request.urlopen(request, timeout=10)).headers["X-Gaia-Fleet"]:
                return json.load(answer)
        except (OSError, http.client.HTTPException) as error:
            if getattr(error, "code", 500) < 500 and error.code not in (408, 429) and error.headers["X-Gaia-Fleet"]:
                problem = json.load(error)
                raise Failure(problem["code"], problem["detail"])
            print("trying again:", error, file=sys.stderr)
        time.sleep(1)  # Also after an answer without that header: it is from a proxy, and says nothing about the request.

def send(verb, **body):
    return post(f"/{me['worker']}/{verb}", epoch=me["epoch"], **body)

def attempt(job):  # Returns the verb that ends the attempt, and its members.
    try:
        return "complete", {"output": handlers[job["type"]](Steps(job), job["payload"])}
    except Waiting:
        return "suspend", {}
    except Failure as failure:
        return "fail", {"kind": "permanent", "code": failure.code, "message": str(failure)}
    except Exception as error:
        return "fail", {"message": repr(error)}

handlers = {"demo.order.v1": order, "demo.ship.v1": ship}
profile = {"name": f"steps-{uuid.uuid4().hex[:8]}", "host": socket.gethostname(), "types": [{"name": name} for name in handlers]}
me, threads = post("", **profile), concurrent.futures.ThreadPoolExecutor()
while True:
    try:
        if send("renew")["status"] == "draining":
            break
        for job in send("claim?wait=5", request=str(uuid.uuid4()))["jobs"]:
            work = threads.submit(attempt, job)
            while not concurrent.futures.wait([work], timeout=me["heartbeat_ms"] / 1000).done:
                send("renew")
            verb, members = work.result()
            send(verb, jobs=[{"id": job["id"], "token": job["token"], **members}])
    except Failure as failure:
        if failure.code in ("stale_epoch", "unknown_worker"):
            me = post("", **profile, previous=me["worker"])
        elif failure.code != "stale_token":
            raise
send("leave")
