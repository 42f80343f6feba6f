"""Clients of live events, for LiveTests: live-clients.py SCENARIO... They use only libraries that are not ours."""
import hashlib, json, os, re, signal, socket, subprocess, sys, time, urllib.error, urllib.request
from pathlib import Path

import jwt, pika
from websockets.exceptions import ConnectionClosed
from websockets.sync.client import connect

URLS, PIDS = os.environ["URLS"].split(), [int(pid) for pid in os.environ["PIDS"].split()]
KEY, ADMIN, TIMEOUT = os.environ["GAIA_JWT_SECRET"], os.environ["ADMIN"], 240
broker = pika.BlockingConnection(pika.URLParameters(os.environ["GAIA_AMQP_URL"] + "?heartbeat=0")).channel()
broker.confirm_delivery()


def same(got, wanted):
    assert got == wanted, f"got {str(got)[:500]}, wanted {str(wanted)[:500]}"


def eventually(question):
    end = time.monotonic() + TIMEOUT
    while not (answer := question()):
        assert time.monotonic() < end
        time.sleep(0.05)
    return answer


def token(user="ada", key=KEY, algorithm="HS256", **claims):
    claims = {"sub": user, "aud": "gaia", "exp": time.time() + 3600, "scope": "topic:#", **claims}
    return jwt.encode(claims, key, algorithm)


def gaia(*arguments):
    return subprocess.run([os.environ["PROGRAM"], *arguments], check=True, stdout=subprocess.PIPE, text=True).stdout.strip()


def signed_in(secret):
    """The cookie of a browser."""
    form = f"token={secret}"
    head = f"Host: {URLS[0][7:]}\r\nOrigin: {URLS[0]}\r\nConnection: close\r\nContent-Length: {len(form)}"
    answer = raw(f"POST /sign-in HTTP/1.1\r\n{head}\r\n\r\n{form}").makefile("rb")
    return next(found[1] for line in answer if (found := re.match("(?i)set-cookie: ([^;]*)", line.decode())))


def publish(topic, *values):
    for value in values:
        broker.basic_publish("gaia.events", topic, value if isinstance(value, bytes) else json.dumps(value))


def http(path, body=None, bearer=ADMIN, **headers):
    headers = {"Authorization": f"Bearer {bearer}", "Content-Type": "application/json", **headers}
    try:
        return urllib.request.urlopen(urllib.request.Request(URLS[0] + path, body, headers), timeout=TIMEOUT)
    except urllib.error.HTTPError as error:
        return error


def listed(user):
    return json.load(http(f"/connections?user={user}"))["connections"]


def raw(request):
    connection = socket.create_connection(("127.0.0.1", int(URLS[0].split(":")[2])), TIMEOUT)
    connection.sendall(request.encode())
    return connection


def handshake():
    upgrade = "Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: " + "A" * 22 + "=="
    return raw(f"GET /ws?access_token={token()} HTTP/1.1\r\nHost: a\r\n{upgrade}\r\n\r\n")


class Client:
    def __init__(self, secret=None, server=0, **options):
        url = f"ws{URLS[server][4:]}/ws" + ("" if "additional_headers" in options else f"?access_token={secret or token()}")
        self.socket = connect(url, open_timeout=TIMEOUT, ping_interval=None, proxy=None, **options).__enter__()

    def send(self, type, **members):
        self.socket.send(json.dumps({"type": type, **members}))
        return self

    def next(self, type):
        end = time.monotonic() + TIMEOUT
        while True:
            message = json.loads(self.socket.recv(max(0, end - time.monotonic())))
            if message["type"] == type:
                return message
            assert message["type"] in ("hello", "heartbeat"), f"got {str(message)[:500]}, wanted {type}"

    def subscribe(self, topic, after=None):
        return self.send("subscribe", topic=topic, after=after).next("subscribed")["offset"]

    def data(self, count):
        return [self.next("event")["data"] for _ in range(count)]

    def closed(self, code):
        message = self.next("close")
        try:
            self.next("nothing")
        except ConnectionClosed as closed:
            same((closed.rcvd.code, message["code"]), (code, code))
        return message


def patterns():
    client = Client()
    for pattern in "a.*.c", "a.b.*", "open.#", "gaia.#", "\u00c5":
        client.subscribe(pattern)
    for topic in "a.b.c", "a.c", "a.x.c.d", "a.x.c", "open", "opener", "open.1.2", "\u212b", "gaia.live", "\u00c5":
        publish(topic, topic)
    same(client.data(5), ["a.b.c", "a.x.c", "open", "open.1.2", "\u00c5"])
    client.send("unsubscribe", topic="a.*.c").next("unsubscribed")
    publish("a.x.c", "no")
    publish("a.b.c", b"not\nJSON\xff", b'{\n"n": 12345678901234567890}', b"1" * 70000)
    same(client.data(2), ["not\nJSON\ufffd", {"n": 12345678901234567890}])
    same(client.next("event")["omitted_bytes"], 70000)


def permissions():
    client = Client(token("bo@example.org", scope="topic:broadcast topic:class.* topic:x.*.# publish:class.7"))
    for pattern in "broadcast", "class.7", "x.y.#":
        client.subscribe(pattern)
    for pattern in "#", "*", "user.bo@example.org", "job.#", "class.#", "class.7.#", "x.#":
        same(client.send("subscribe", topic=pattern).next("error")["status"], 403)
    for topic in "broadcast", "user.bo@example.org", "class.8":
        same(client.send("publish", topic=topic, data=1).next("error")["status"], 403)
    reader = Client(server=1)
    reader.subscribe("class.*")
    client.send("unsubscribe", topic="class.7").next("unsubscribed")
    for number in range(20):
        client.send("publish", topic="class.7", data=number, id=number)
    same([client.next("published")["id"] for _ in range(20)], list(range(20)))
    same(reader.next("event")["from"], "user:" + hashlib.sha256(b"bo@example.org").hexdigest())
    same(reader.data(19), list(range(1, 20)))
    same(http("/v1/events?topic=broadcast", b"1", token()).status, 403)
    same(http("/connections", bearer=token()).status, 403)
    same(http("/v1/events?topic=broadcast", b'"all"').status, 204)
    assert client.next("event")["from"].startswith("token:test-admin:")
    same(http("/v1/events?topic=job.discarded", b"1").status, 400)
    Client(token(scope="enqueue:usability")).closed(4403)
    # The connection counts as one request, and so does each event.
    secret = gaia("token", "add", "sender", "--grant", "publish:chat", "--quota", "3/day")
    sender = Client(additional_headers={"Authorization": f"Bearer {secret}"})
    for _ in range(2):
        sender.send("publish", topic="chat", data=1).next("published")
    same(sender.send("publish", topic="chat", data=1).next("error")["status"], 429)


def hidden():
    """The type mail.send.v1 is in pages.hidden_types."""
    def stored(scope):
        return gaia("token", "add", os.urandom(8).hex(), *(f"--grant={grant}" for grant in scope.split()))

    def program(scope):
        return Client(additional_headers={"Authorization": f"Bearer {stored(scope)}"})

    def page(scope, origin=URLS[0]):
        return Client(origin=origin, additional_headers={"Cookie": signed_in(stored(scope))})

    for origin in None, "null", "http://evil.test", URLS[1]:
        page("view", origin).closed(4401)
    # These features can be deleted.
    features = Path(__file__).parents[4] / "Sources/Features"
    usability = ["usability.record.v1"] if (features / "Usability").exists() else []
    memory = ["memory.search.v1"] if (features / "Memory").exists() else []
    plain = ["api.request.v1"]
    types = usability + memory + ["mail.send.v1", "rejected"] + plain
    clients = [
        (page("view"), plain), (page("view operate read:*"), usability + memory + plain), (program("topic:#"), plain),
        (program("view operate read:memory"), memory + plain), (program("topic:job.# read:*"), types),
    ]
    start = [client.subscribe("job.#") for client, _ in clients][0]
    for type in types:
        publish("job.rejected" if type == "rejected" else "job.discarded", {"data": {"type": type}})
    for client, wanted in clients:
        same([data["data"]["type"] for data in client.data(len(wanted))], wanted)
        client.subscribe("job.#", start)
        same([data["data"]["type"] for data in client.data(len(wanted))], wanted)
    if not usability:
        return
    teacher = page("class:7b")
    teacher.subscribe("class.7b.#")
    for pattern in "class.8a.#", "class.*.#", "job.#":
        same(teacher.send("subscribe", topic=pattern).next("error")["status"], 403)


def endings():
    secret = gaia("token", "add", "screen", "--grant", "topic:a")
    clients = [Client(additional_headers={"Authorization": f"Bearer {secret}"}), Client(token("gone", iat=int(time.time()) - 5))]
    other = Client()
    for client in *clients, other:
        client.subscribe("a")
    stream = http("/v1/events?topic=a", bearer=secret)
    gaia("token", "remove", "screen")
    gaia("token", "revoke", "--user", "gone")
    for client in clients:
        client.closed(4401)
    end = time.monotonic() + TIMEOUT
    assert any(b'"code":4401' in line or time.monotonic() > end for line in stream) and time.monotonic() <= end
    publish("a", "still")
    same(other.data(1), ["still"])


def greedy():
    def accepted(user):
        client = Client(token(user))
        return json.loads(client.socket.recv(TIMEOUT))["type"] == "hello" and client

    clients = [eventually(lambda: accepted("greedy")) for _ in range(32)]
    assert "too often" not in Client(token("greedy")).closed(1013)["message"]
    same(len(listed("greedy")), 32)
    Client(token("modest")).subscribe("a")
    clients[0].socket.close()
    eventually(lambda: accepted("greedy"))


def tokens():
    for secret in (
        "x", token(key="k" * 32), token(key=None, algorithm="none"), token(exp=1), token(exp=None), token("*"),
        token(aud="shop"), token(nbf=time.time() + 999), ADMIN,
    ):
        client = Client(secret)
        same(json.loads(client.socket.recv(TIMEOUT)).get("code"), 4401)
    assert "expired" in Client(token(exp=time.time() + 1)).closed(4401)["message"]
    Client(token(aud=["shop", "gaia"])).subscribe("a")


def invalid():
    for message in "{", "[]", b"{}", "1" * 100000, ["1" * 40000] * 2:
        client = Client()
        client.socket.send(message)
        assert "retry_ms" not in client.closed(4400)
    client = Client(token(scope="topic:# publish:#"))
    for type, members in [("subscribe", {"topic": topic}) for topic in ("", "a..b", "#.a", "a" * 256, 7)] + [
        ("subscribe", {"topic": "a", "after": after}) for after in (-2, "1", 1.5, 2**63 - 1)
    ] + [("ack", {"count": 1}), ("publish", {"topic": "a.*", "data": 1}), ("publish", {"topic": "a"}), ("dance", {})]:
        same(client.send(type, **members).next("error")["status"], 400)
    for number in range(100):
        client.subscribe(f"many.{number}")
    client.send("subscribe", topic="more").next("error")
    assert b" 426 " in raw("GET /ws HTTP/1.1\r\nHost: a\r\n\r\n").recv(100)
    same([http("/v1/events" + query).status for query in ("", "?topic=a&after=x", "?topics=a")], [400] * 3)


def hostile():
    def resident():
        return int(open(f"/proc/{PIDS[0]}/statm").read().split()[1]) * os.sysconf("SC_PAGESIZE")

    before, flood = resident(), raw("GET /nope HTTP/1.1\r\nHost: a\r\nConnection: upgrade\r\nUpgrade: h2c\r\n\r\n")
    assert b"connection: close" in flood.recv(1000).lower()
    flood.sendall(bytes(100 << 20))
    assert resident() < before + (50 << 20)
    unmasked = handshake()
    unmasked.sendall(b"\x89\x00")
    assert b'"code":4400' in unmasked.makefile("rb").read(2000)


def unreadable():
    """RabbitMQ 3.10 cannot deliver this header. Later versions can."""
    client = Client()
    client.subscribe("u")
    broker.basic_publish("gaia.events", "poison", b"1", pika.BasicProperties(headers={"x-basic-type": 5}))
    publish("u", "next")

    def is_event_or_gap():
        return json.loads(client.socket.recv(TIMEOUT))["type"] in ("event", "gap")

    # An event right behind the unreadable one can fall into the gap. Later ones must arrive.
    eventually(is_event_or_gap)
    publish("u", "later")
    eventually(lambda: json.loads(client.socket.recv(TIMEOUT)).get("data") == "later")


def resume():
    client = Client()
    start = client.subscribe("r.a")
    publish("r.b", *range(100))
    publish("r.a", "once")
    same(client.data(1), ["once"])
    # Most of these are no longer in memory. The first subscription must not get its event again.
    client.subscribe("r.b", start)
    publish("r.b", 100)
    same(client.data(101), list(range(101)))
    eventually(lambda: client.next("heartbeat")["offset"] >= start + 102)
    client.subscribe("r.c", 10**9)
    assert client.next("gap")["gap"]
    publish("r.c", "new")
    same(client.data(1), ["new"])


def acknowledgements():
    client = Client(token("counted"))
    client.subscribe("user.counted")
    publish("user.counted", 1, 2, 3)
    client.data(3)
    client.send("ack", count=2).subscribe("broadcast")
    [entry] = listed("counted")
    same((entry["sent"], entry["acknowledged"], entry["topics"]), (3, 2, ["user.counted", "broadcast"]))
    client.socket.close()
    eventually(lambda: not listed("counted"))


def event_stream():
    def messages(response):
        fields, end = {}, time.monotonic() + TIMEOUT
        for line in response:
            assert time.monotonic() < end
            if line.strip():
                fields.update([line.decode().strip().split(": ", 1)])
                continue
            if fields.get("event") not in ("hello", "heartbeat"):
                yield fields
            fields = {}

    same(http("/v1/events?topic=s.a", bearer=token(scope="topic:s.b")).status, 403)
    with http("/v1/events?topic=s.a,s.b", bearer=token("sse")) as response:
        stream = messages(response)
        same([next(stream)["event"] for _ in "ab"], ["subscribed"] * 2)
        publish("s.a", b"[1,\n2]")
        first = next(stream)
        same(json.loads(first["data"])["data"], [1, 2])
    eventually(lambda: not listed("sse"))
    publish("s.b", "missed")
    stream = messages(http("/v1/events?topic=s.%23&after=-1", **{"Last-Event-ID": first["id"]}))
    next(stream)
    same(json.loads(next(stream)["data"])["data"], "missed")


def big(count):
    return [b'[%d,"%s"]' % (number, b"x" * 30000) for number in range(count)]


def small_window():
    connection = raw("")
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 65536)
    return connection


def slow():
    client, other = Client(token("slow"), sock=small_window(), max_queue=1), Client(max_queue=None)
    client.subscribe("big")
    other.subscribe("big")
    publish("big", *big(60))
    same(other.data(60)[-1][0], 59)
    assert listed("slow")[0]["behind"] > 20
    same([data[0] for data in client.data(60)], list(range(60)))


def stops():
    first, second = Client(server=1), Client(server=0)
    offset = first.subscribe("k")
    second.subscribe("other")
    unfinished = raw("GET /ws HTTP/1.1\r\nHo")
    os.kill(PIDS[1], signal.SIGKILL)
    os.kill(PIDS[0], signal.SIGTERM)
    assert 0 <= second.closed(1012)["retry_ms"] < 1000
    unfinished.close()
    publish("k", *range(50))
    # This process has not read the stream yet, like one that has restarted.
    third = Client(server=2)
    third.subscribe("k", offset)
    same(third.data(50), list(range(50)))


def deleted_events():
    """The stream keeps 1 MB, in segment files of 100 KB."""
    def oldest():
        channel = broker.connection.channel()
        channel.basic_qos(prefetch_count=1)
        _, properties, _ = next(channel.consume("gaia.live", arguments={"x-stream-offset": "first"}))
        return properties.headers["x-stream-offset"]

    client = Client()
    client.subscribe("old")
    # The broker uses an offset for itself in each file. That is no gap.
    for number, event in enumerate(big(60)):
        publish("old", event)
        same(client.data(1)[0][0], number)
    eventually(lambda: oldest() > 10)
    # This process has none of them in memory.
    late = Client(server=1)
    late.subscribe("old", -1)
    gap, first = late.next("gap"), late.next("event")
    assert gap["offset"] < first["offset"] and 5 < first["data"][0] < 50
    rest = list(range(first["data"][0] + 1, 60))
    same([data[0] for data in late.data(len(rest))], rest)


def deleted_stream():
    client = Client()
    start = client.subscribe("again")
    publish("again", *range(30))
    client.data(30)
    broker.queue_delete("gaia.live")
    eventually(lambda: http("/v1/events?topic=again", b'"new"').status == 204)
    gap, event = client.next("gap"), client.next("event")
    assert start + 30 < gap["offset"] < event["offset"] and event["data"] == "new", (gap, event)


def timeouts():
    silent = handshake()
    stuck = small_window()
    stuck.sendall(f"GET /v1/events?topic=t&after=-1&access_token={token('stuck')} HTTP/1.1\r\nHost: a\r\n\r\n".encode())
    eventually(lambda: listed("stuck"))
    publish("t", *big(40))
    eventually(lambda: not listed("stuck"))
    assert b"did not answer a ping" in silent.makefile("rb").read(2000)


def pacing():
    refusal = eventually(lambda: "retry_ms" in (first := json.loads(Client().socket.recv(TIMEOUT))) and first)
    assert refusal["code"] == 1013 and 1000 <= refusal["retry_ms"] < 5000, refusal


for scenario in sys.argv[1:]:
    print(scenario, flush=True)
    globals()[scenario]()
# The threads of open connections would delay the exit.
os._exit(0)
