#!/usr/bin/env python3
"""A pull worker whose jobs have steps. It needs GAIA_URL and GAIA_TOKEN; see docs/reference/pull-workers.md."""
import concurrent.futures, http.client, json, os, socket, sys, time, urllib.request, uuid

def order(steps, order):  # Your code. Each attempt starts here, and skips the steps that are recorded.
    payment = steps.step("charge", lambda key: charge(order, key), repeatable=False, undo=refund)
    approval = steps.wait("signal", "approved", within_ms=3 * 86_400_000)
    steps.wait("sleep", "cool-off", for_ms=order.get("cool_off_ms", 86_400_000))
    return steps.wait("call", "ship", job={"type": "demo.ship.v1", "payload": {"payment": payment, "approval": approval}})

def charge(order, idempotency_key):
    print("charging", idempotency_key, flush=True)
    return {"cents": order["cents"]}

def refund(payment, idempotency_key):
    print("refunding", idempotency_key, flush=True)

def ship(steps, parcel):
    return {"shipped": parcel}

class Ending(BaseException):  # Not an Exception, so that handlers do not catch it by accident.
    pass

class Failure(Exception):  # Permanent. If a body raises it, the body has had no effect.
    def __init__(self, code, message, step=None):
        super().__init__(message)
        self.code, self.step = code, step

class Steps:
    def __init__(self, job):
        self.job, self.rows, self.used = job, job["steps"], set()
        self.ending = None  # The verb and members that end the attempt, whatever the handler does.
        self.is_replay, self.undos = "undo_reason" in job, {}
        self.outstanding = {
            name for name, row in self.rows.items() if row["state"] == "succeeded" and row.get("undo") and not row.get("skipped")
            and self.rows.get("undo:" + name, {}).get("state") != "succeeded"}

    def step(self, name, body, repeatable=True, undo=None):
        step = self.recorded(name)
        if not step and (undo or not repeatable):
            step = self.send("start", name, repeatable=repeatable, undo=undo and "on-cancel")
        if not step or step["state"] in ("started", "running"):
            try:
                output = body(self.job["step_keys"].get(name, f"{self.job['id']}/{name}{self.job['step_key_suffix']}"))
            except Failure as failure:
                step = self.send("fail", name, kind="permanent", code=failure.code, message=str(failure), had_no_effect=True)
            except Exception as error:
                step = self.send("fail", name, message=repr(error))
            else:
                step = self.send("record", name, output=output)
        if undo and self.is_replay and name in self.outstanding:
            self.undos[step["number"]] = (name, lambda key: undo(step["output"], key))
            if len(self.undos) == len(self.outstanding):
                raise Ending
        return self.result(name, step)

    def wait(self, action, name, **members):
        return self.result(name, self.recorded(name) or self.send(action, name, **members))

    def run_undos(self):
        self.is_replay = False
        for _, (name, undo) in sorted(self.undos.items(), reverse=True):
            self.step("undo:" + name, undo)

    def recorded(self, name):  # Returns the step if it has ended, and None if it can run.
        if self.ending:
            raise Ending
        if name in self.used:
            raise Failure("step.repeated", f"the step '{name}' was used twice in one attempt; give each step its own name")
        self.used.add(name)
        row = self.rows.get(name, {})
        if row.get("state") in ("succeeded", "failed", "timed-out", "erased", "removed", "unstorable"):
            return row
        if self.is_replay:
            raise Ending
        missed = [other for other, stored in self.rows.items() if stored.get("guarded") and other not in self.used]
        if missed and not row and "undo_reason" not in self.job:
            message = f"the new step '{name}' would run, but the replay has skipped '{missed[0]}'; restore or resolve that step"
            self.ending = "fail", {"kind": "unsafe", "code": "step.skipped", "step": missed[0], "message": message}
            raise Ending

    def send(self, action, name, **members):
        return send("step", id=self.job["id"], token=self.job["token"], action=action, name=name, **members)

    def result(self, name, step):
        if step["state"] in ("waiting", "retrying", "started"):
            self.ending = "suspend", {}
            raise Ending
        if "error" in step:
            raise Failure(step["error"]["code"], step["error"]["message"], name)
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

def outcome(work):  # Returns the verb that ends the attempt, and its members.
    try:
        return "complete", {"output": work()}
    except Ending:
        return "complete", {}
    except Failure as failure:
        return "fail", {"kind": "permanent", "code": failure.code, "message": str(failure), "step": failure.step}
    except Exception as error:
        return "fail", {"kind": "transient", "message": repr(error)}

def attempt(job):
    steps = Steps(job)
    verb, members = outcome(lambda: handlers[job["type"]](steps, job["payload"]))
    if steps.is_replay and members.get("kind") != "transient":
        outcome(steps.run_undos)  # The ledger finds an undo that has failed.
        verb, members = "complete", {}
    return steps.ending or (verb, members)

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
