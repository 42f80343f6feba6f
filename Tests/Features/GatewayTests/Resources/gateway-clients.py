"""Clients and services of a gateway, for GatewayTests: gateway-clients.py GAIA SCENARIO"""
import base64, collections, contextlib, hashlib, hmac, http.client, http.server, json, os, random, re, shutil, signal, socket
import ssl, subprocess, sys, tempfile, threading, time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import websockets.sync.client, websockets.sync.server

GAIA, TIMEOUT, KEY = sys.argv[1], 240, "gk_ada"
HOME = Path(tempfile.mkdtemp(prefix="gateway-", dir="/tmp"))
FILES = HOME / "files"
PATIENT = dict.fromkeys(("request_ms", "silence_ms", "drain_ms"), 600_000)
children, tls, background = [], None, ThreadPoolExecutor()


def same(got, wanted, about=""):
    assert got == wanted, f"got {str(got)[:500]}, wanted {wanted} {about}"


def eventually(question):
    end = time.monotonic() + TIMEOUT
    while True:
        with contextlib.suppress(OSError):
            if answer := question():
                return answer
        assert time.monotonic() < end
        time.sleep(0.05)


def is_free(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) != 0


def free_port():
    """Below the ports of outgoing connections, which could take it in a restart."""
    return eventually(lambda: is_free(port := random.randrange(10000, 20000)) and port)


PORT, STATS = free_port(), free_port()


def run(*command, input=None):
    result = subprocess.run(command, input=input, capture_output=True, cwd=HOME, timeout=TIMEOUT)
    same(result.returncode, 0, result.stderr)
    return result.stdout


def sql(text):
    return run("psql", "-XAtc", text, os.environ["GAIA_DATABASE_URL"]).decode()


def insert(table, **row):
    sql(f"insert into gaia.{table} ({', '.join(row)}) values ({', '.join(map(repr, row.values()))})")


def add_key(name, **limits):
    insert("api_key", hash=hashlib.sha256(f"gk_{name}".encode()).hexdigest(), principal=name, **limits)


def register(service, name, port):
    insert("instance", service=service, name=name, address="127.0.0.1", port=port, ttl="1 hour")


def spawn(*command, **environment):
    log = HOME / f"{len(children)}.log"
    child = subprocess.Popen(command, env={**os.environ, **environment}, stdout=log.open("a"), stderr=subprocess.STDOUT)
    child.log = log.read_text
    children.append(child)
    return child


def start(until="g serves", command=("gateway", "--name", "g"), database=os.environ["GAIA_DATABASE_URL"], **settings):
    settings = {"listen": f"127.0.0.1:{PORT}", "stats_listen": f"127.0.0.1:{STATS}", "directory": FILES, **PATIENT, **settings}
    variables = {f"GAIA_GATEWAY_{name.upper()}": str(value) for name, value in settings.items() if value}
    child = spawn(GAIA, *command, GAIA_HTTP_TOKEN="a-token-for-tests-only", GAIA_DATABASE_URL=database, **variables)
    eventually(lambda: child.poll() is not None or until in child.log())
    assert until in child.log()
    return child


def stop(child):
    child.terminate()
    same(child.wait(TIMEOUT), 0)


def haproxy(command):
    with socket.socket(socket.AF_UNIX) as connection:
        connection.settimeout(TIMEOUT)
        connection.connect(str(FILES / "master.sock"))
        connection.sendall(command.encode() + b"\n")
        connection.shutdown(socket.SHUT_WR)
        return connection.makefile().read()


def pid(kind):
    return int(eventually(lambda: re.search(rf"(\d+) +{kind}", haproxy("show proc")))[1])


def connect(port=None):
    if tls:
        return http.client.HTTPSConnection("127.0.0.1", PORT, timeout=TIMEOUT, context=tls)
    return http.client.HTTPConnection("127.0.0.1", port or PORT, timeout=TIMEOUT)


def call(path="/chat", key=KEY, body=None, headers={}, on=None):
    connection = on or connect()
    connection.request("POST" if body else "GET", path, body, {**({"Authorization": f"Bearer {key}"} if key else {}), **headers})
    response = connection.getresponse()
    response.text = response.read().decode()
    response.json = json.loads(response.text) if response.text.startswith("{") else {}
    if response.status >= 400 and response.status != 500:
        same((response.headers["Content-Type"], response.json["status"]), ("application/problem+json", response.status))
    return response


def raw(text):
    with socket.create_connection(("127.0.0.1", PORT), TIMEOUT) as connection:
        connection.sendall(text.encode())
        return int(connection.makefile().readline().split()[1])


def reload(prefix):
    insert("route", prefix=prefix, service="chat")
    eventually(lambda: call(prefix).status == 200)


@contextlib.contextmanager
def traffic():
    """No request may fail meanwhile, on a kept connection or on a new one."""
    done, kept = threading.Event(), connect()

    def send():
        while not done.wait(0.01):
            same((call(on=kept).status, call().status), (200, 200))

    sending = background.submit(send)
    try:
        yield
    finally:
        done.set()
    sending.result()


class Echo(http.server.BaseHTTPRequestHandler):
    protocol_version, disable_nagle_algorithm = "HTTP/1.1", True
    seen, released = [], threading.Event()

    def do_GET(self):
        if self.headers["Transfer-Encoding"]:
            while self.rfile.read(int(self.rfile.readline(), 16) + 2) != b"\r\n":
                pass
        self.rfile.read(int(self.headers["Content-Length"] or 0))
        self.path = self.path.rstrip("?")
        self.seen.append(self.path)
        if self.server.is_dead or self.path == "/chat/drop":
            self.close_connection = True
            return
        if self.path == "/chat/events":
            self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n\r\ndata: 1\n\n")
        if self.path in ("/chat/hold", "/chat/events"):
            self.released.wait()
        headers = {name.lower(): ",".join(self.headers.get_all(name)) for name in self.headers}
        body = json.dumps({"name": self.server.name, "path": self.path, **headers})
        status = 500 if self.path == self.server.failing else 200
        self.wfile.write(f"HTTP/1.1 {status} X\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode())

    do_POST = do_GET


class Instance(http.server.ThreadingHTTPServer):
    is_dead, failing, request_queue_size = False, None, 128

    def __init__(self, service, name):
        super().__init__(("127.0.0.1", free_port()), Echo)
        self.name = name
        threading.Thread(target=self.serve_forever, daemon=True).start()
        register(service, name, self.server_port)

    def handle_error(self, *arguments):
        # HAProxy ends its checks with a reset.
        if not isinstance(sys.exc_info()[1], ConnectionError):
            super().handle_error(*arguments)


def hold():
    held = background.submit(call, "/chat/hold")
    eventually(lambda: "/chat/hold" in Echo.seen)
    return held


def requests():
    Instance("site", "b")
    insert("route", prefix="/site", service="site", is_public=True, strips_prefix=True)
    insert("route", prefix="/site/admin", service="site")
    insert("route", prefix="/chat", host="example.org", service="site")
    insert("route", prefix="/none", service="none")
    insert("route", prefix="/loop", service="loop", is_public=True)
    register("loop", "gateway", PORT)
    insert("route", prefix="/ws", service="ws")
    sockets = websockets.sync.server.serve(lambda peer: peer.send(peer.recv() + peer.request.path), "127.0.0.1", 0)
    sockets.logger.disabled = True
    threading.Thread(target=sockets.serve_forever, daemon=True).start()
    register("ws", "c", sockets.socket.getsockname()[1])
    gateway = start(body_bytes=100000)
    post = "POST /site/bad HTTP/1.1\r\nHost: a\r\n"

    same([call(path).status for path in ("/chat", "/chat/x", "/chatter", "/", "/none")], [200, 200, 404, 404, 503])
    same([call(headers={"Host": host}).json["name"] for host in ("Example.ORG:80", "example.org.", "x")], ["b", "b", "a"])
    same([call(path, None).json["path"] for path in ("/site", "/site/x%20y?z=//")], ["/", "/x%20y?z=//"])
    same(call("/site/admin", None).headers["WWW-Authenticate"], "Bearer")
    for rest in ("x/../admin", "./admin", "/admin", "%2e%2E/chat", "admin%2Fx", "%61dmin", "admin;x", "admin\\x"):
        same(call(f"/site/{rest}", None).status, 400, rest)
    same(raw("GET /site/admin# HTTP/1.1\r\nHost: a\r\n\r\n"), 400)

    for target, host in (("http://x?/site", "x?"), ("/site", "x@example.org")):
        same(raw(f"GET {target} HTTP/1.1\r\nHost: {host}\r\n\r\n"), 400, host)
    assert "upgrade" not in call("/site", None, headers={"Connection": "upgrade", "Upgrade": "h2c"}).json
    same(call("/loop", None).status, 508)

    names = "X-Gaia-Principal X_Gaia_Principal X-Gaia-Wait X-Forwarded-For X-Forwarded-Host Forwarded X-Real-IP traceparent tracestate"
    names += " Upgrade Proxy X-Original-URL True-Client-IP"
    forged = {**dict.fromkeys(names.split(), "forged"), "Connection": "forged, X-Gaia-Principal"}
    for path, key, principal in (("/site", None, None), ("/chat?secret", KEY, "key:ada")):
        answer = call(path, key, headers=forged)
        assert "forged" not in answer.text and KEY not in answer.text, answer.text
        same(answer.json.get("x-gaia-principal"), principal)
    trace = re.fullmatch("00-([0-9a-f]{32})-[0-9a-f]{16}-01", answer.json["traceparent"])[1]
    line = eventually(lambda: re.search(f"{{.*{trace}.*", gateway.log()))[0]
    same([json.loads(line)[name] for name in ("principal", "path", "status")], ["key:ada", "/chat", 200])

    for head in (
        "Content-Length: 1\r\nContent-Length: 2", "Content-Length: +1", "Content-Length:", "Transfer-Encoding : chunked",
        "Transfer-Encoding: chunked, identity", "Transfer-Encoding: xchunked", "Transfer-Encoding: chunked\r\n\r\n-1",
        "Host: b", ": x", "A: b\rC: d", "A: " + "x" * 17000,
    ):
        same(raw(f"{post}{head}\r\n\r\n"), 400, head[:50])
    hidden = "0\r\n\r\nGET /bad HTTP/1.1\r\nHost: a\r\n\r\n"
    raw(f"POST /site HTTP/1.1\r\nHost: a\r\nContent-Length: {len(hidden)}\r\nTransfer-Encoding: chunked\r\n\r\n{hidden}")
    same(raw(post + "Content-Length: 100001\r\n\r\n"), 413)
    for padding in (1, 14000):
        same(raw(f"{post}A: {'x' * padding}\r\nTransfer-Encoding: chunked\r\n\r\nfffff\r\n{'x' * 20000}"), 413)
    same([call(body=body).status for body in (b"x" * 100000, iter([b"x" * 5000]))], [200, 200])

    with websockets.sync.client.connect(f"ws://127.0.0.1:{PORT}/ws?access_token={KEY}&a=1", proxy=None) as peer:
        reload("/new")
        peer.send("at ")
        same(peer.recv(TIMEOUT), "at /ws?a=1")
    same(call(f"/chat?access_token={KEY}", None).status, 401)
    events = connect()
    events.request("GET", f"/chat/events?access_token={KEY}", headers={"Accept": "text/event-stream"})
    same(events.getresponse().readline(), b"data: 1\n")

    assert 'haproxy_backend_status{proxy="chat"' in call("/metrics", on=connect(STATS)).text
    assert "Statistics Report" in call("/", on=connect(STATS)).text
    assert "/bad" not in Echo.seen and KEY not in gateway.log()
    same({file.stat().st_mode & 0o777 for file in FILES.iterdir()}, {0o600})
    assert "Uid:\t0" not in Path(f"/proc/{pid('worker')}/status").read_text()


def time_limits():
    """No other scenario has short limits, because they would hit its requests on a slow machine."""
    insert("route", prefix="/site", service="chat", is_public=True)
    start(request_ms=1000, silence_ms=1000)
    post = "POST /site/bad HTTP/1.1\r\nHost: a\r\n"
    same([raw(text) for text in (post, post + "Content-Length: 9\r\n\r\nx")], [408, 408])
    eventually(lambda: call("/chat/hold").status == 504)
    assert "/site/bad" not in Echo.seen


SECRET = b"a secret, with 'quotes' and $igns (32)"


def token(algorithm="HS256", secret=SECRET, **claims):
    def encoded(data):
        return base64.urlsafe_b64encode(data).rstrip(b"=")

    claims = {"sub": "bob", "exp": time.time() + 3600, "aud": "gaia", **claims}
    parts = ({"alg": algorithm}, {name: value for name, value in claims.items() if value is not None})
    text = b".".join(encoded(json.dumps(part).encode()) for part in parts)
    signature = hmac.digest(secret, text, "sha256") if algorithm == "HS256" else b""
    if algorithm in ("RS256", "ES256"):
        signature = run("openssl", "dgst", "-sha256", "-sign", algorithm, input=text)
    if algorithm == "ES256":
        # From DER to two numbers of 32 bytes.
        signature = b"".join(n.rjust(32, b"\0")[-32:] for n in (signature[4 : 4 + signature[3]], signature[6 + signature[3] :]))
    return (text + b"." + encoded(signature)).decode()


def renew_certificate():
    global tls
    certificate = run(*"openssl req -x509 -key RS256 -addext subjectAltName=IP:127.0.0.1 -subj".split(), f"/CN={random.random()}")
    (HOME / "tls").write_bytes(certificate + (HOME / "RS256").read_bytes())
    tls = ssl.create_default_context(cadata=certificate.decode())


def tokens():
    for name, kind in (("RS256", "RSA"), ("ES256", "EC -pkeyopt ec_paramgen_curve:P-256")):
        run(*f"openssl genpkey -out {name} -algorithm {kind}".split())
        run(*f"openssl pkey -in {name} -pubout -out {name}.pub".split())
    (HOME / "secret").write_bytes(SECRET + b"\n")
    renew_certificate()
    gateway = start(
        tls_file=HOME / "tls", jwt_secret_file=HOME / "secret", jwt_rsa_files=HOME / "RS256.pub",
        jwt_ec_files=HOME / "ES256.pub", user_rate=1,
    )
    for name in ("HS256", "RS256", "ES256"):
        valid = token(name, sub=name, aud=["other", "gaia"], nbf=time.time())
        same(call(key=valid).json.get("x-gaia-principal"), f"user:{name}")
        head, _, signature = valid.split(".")
        for forged in (valid[:-4], valid[: -len(signature)], f"{head}.{token().split('.')[1]}.{signature}"):
            same(call(key=forged).status, 401, forged)
    for flaw in (
        {"algorithm": "none"}, {"secret": (HOME / "RS256.pub").read_bytes()}, {"secret": b"proc.secret"}, {"exp": None},
        {"exp": time.time() - 1}, {"nbf": time.time() + 900}, {"aud": None}, {"aud": "gaia2"}, {"aud": ["x"]},
        *({"sub": sub} for sub in (None, "", "a\n", "a\r\nB: c", "a;b;0", "a\0b", "x" * 129)),
    ):
        same(call(key=token(**flaw)).status, 401, flaw)
    eventually(lambda: call(key=token()).status == 429)

    curl = ["curl", "-s", "--noproxy", "*", "--cacert", "tls", "-o", "/dev/null", "-w", "%{http_version} %{http_code}"]
    same(run(*curl, "--oauth2-bearer", KEY, f"https://127.0.0.1:{PORT}/chat"), b"2 200")
    (HOME / "tls").write_text("broken")
    eventually(lambda: "rejects the new configuration" in gateway.log())
    reload("/new")
    renew_certificate()
    eventually(lambda: call().status == 200)


def keys():
    start()
    worker = pid("worker")
    with traffic():
        sql("""insert into gaia.api_key (hash, principal)
            select encode(sha256(('gk_' || n)::bytea), 'hex'), lpad(n::text, 64, 'x') from generate_series(1, 10000) n""")
        eventually(lambda: call(key="gk_10000").status == 200)
    same({call(key=f"gk_{number}").status for number in (1, 79, 80, 81, 5000)}, {200})
    sql("delete from gaia.api_key where principal <> 'ada'")
    add_key("eve", rate_per_second=1, quota_per_day=4)
    eventually(lambda: call(key="gk_1").status == 401)

    # A client above its rate still gets its rate, and its whole quota.
    began, policies = time.time(), collections.Counter()

    def is_over_quota():
        answer = call(key="gk_eve")
        policies[answer.headers["RateLimit-Policy"] or answer.status] += 1
        return answer.headers["RateLimit"] == f'"quota";r=0;t={answer.headers["Retry-After"]}'

    eventually(is_over_quota)
    assert time.time() - began > 3 and policies['"rate";q=1;w=1'] and policies['"quota";q=4;w=86400'], policies
    same(pid("worker"), worker)
    # HAProxy 2.6 passes its counters on only after it has stopped waiting for those of a predecessor.
    eventually(lambda: int(re.search(r"Uptime_sec: (\d+)", haproxy("@1 show info"))[1]) > 11)
    kept = [connect(), connect()]
    same([call(on=connection).status for connection in kept], [200, 200])
    reload("/new")
    eventually(lambda: "key=" in haproxy("@1 show table counters/day"))
    eventually(is_over_quota)
    if began // 86400 == time.time() // 86400:
        same(policies[200], 4)

    # These connections still belong to the old process.
    add_key("new")
    sql("delete from gaia.api_key where principal = 'ada'")
    eventually(lambda: call().status == 401)
    same(call(on=kept[0]).status, 401)
    same(call("/new", "gk_new", on=kept[1]).json["x-forwarded-for"], "127.0.0.1")


def balancing():
    def serving(*names):
        eventually(lambda: {call().json["name"] for _ in range(20)} == set(names))

    def reported(text):
        eventually(lambda: sql("select failing from gaia.gateway_check").strip() == text)

    sql("update gaia.route set health_path = '/health'")
    gateway = start()
    same((call("/chat/drop", body="x").status, Echo.seen.count("/chat/drop")), (502, 1))
    worker, held = pid("worker"), hold()
    with traffic():
        second = Instance("chat", "b")
        sql("update gaia.instance set state = 'draining' where name = 'a'")
        serving("b")
        sql("delete from gaia.instance where name = 'a'")
        third = Instance("chat", "c")
        serving("b", "c")
        Echo.released.set()
        same(held.result().json["name"], "a")
        eventually(lambda: " a:" not in haproxy("@1 show servers state"))
        same(pid("worker"), worker)

        third.failing = "/health"
        reported("{chat/c}")
        reload("/new")
        same({call().json["name"] for _ in range(20)}, {"b"})
        third.failing = None
        reported("{}")
    third.failing = "/chat"
    eventually(lambda: [call() for _ in range(40)] and "Health analyze" in gateway.log())
    third.failing = None
    serving("b", "c")
    with traffic():
        second.is_dead = True
        second.shutdown()
        second.server_close()
        reported("{chat/b}")
    sql("delete from gaia.instance where name = 'b'")
    eventually(lambda: ":b:" not in haproxy("@1 show servers state"))
    with traffic():
        third.failing = "/health"
        reported("{chat/c}")
        same(call().status, 200)
    assert "HAProxy refused" not in gateway.log()


def restarts():
    gateway = start()
    start(until="another gateway uses")
    start(until="did not start", directory=HOME / "other")
    worker = pid("worker")
    with traffic():
        gateway.kill()
        gateway.wait()
        add_key("new")
        gateway = start()
        eventually(lambda: call(key="gk_new").status == 200)
        same(pid("worker"), worker)
    for kind in ("master", "worker"):
        worker = pid("worker")
        os.kill(pid(kind), signal.SIGKILL)
        eventually(lambda: pid("worker") != worker and call().status == 200)
    held = hold()
    gateway.terminate()
    eventually(lambda: "stopped" in gateway.log() or is_free(PORT))
    Echo.released.set()
    same((held.result().status, gateway.wait(TIMEOUT), is_free(PORT)), (200, 0, True))
    gateway = start(database="postgres://nobody@127.0.0.1:1/none")
    same(call(key="gk_new").status, 200)
    stop(gateway)


def beside():
    master = FILES / "master.sock"
    gateway = start(until="cannot reach HAProxy", socket=master)
    spawn(shutil.which("haproxy") or "/usr/sbin/haproxy", "-W", "-S", master, "-f", FILES / "haproxy.cfg")
    eventually(lambda: "g serves" in gateway.log())
    with traffic():
        stop(gateway)
        start(socket=master)
        for number in range(3):
            reload(f"/new{number}")


def start_fleet():
    global PORT
    add_key("eve")
    os.environ["GAIA_WORKER_SUBSYSTEMS"] = "gaia"
    fleet = start(until="Try:", command=["up"], listen=None, stats_listen=None)
    PORT = int(re.search(r"GATEWAY='http://127.0.0.1:(\d+)", fleet.log())[1])
    eventually(lambda: "gaia-gateway" in call("/api/status").text)
    return fleet


def jobs():
    insert("route", prefix="/api/noop", job="gaia.noop.v1", wait_seconds=0)
    insert("route", prefix="/api/run", jobs="{gaia,file.stat.v1}", wait_seconds=50)
    fleet = start_fleet()

    def post(path, key=KEY):
        return call(path, key, "{}", {"Content-Type": "application/json", "X-Gaia-Wait": "30"})

    same(post("/api/run/gaia.noop.v1").status, 200)
    for rest in ("", "/file.read.v1", "/gaiax.noop.v1", "/file.stat.v11", "/gaia.noop.v1/x"):
        same(post("/api/run" + rest).status, 403, rest)
    place = eventually(lambda: post("/api/noop").headers["Location"])
    eventually(lambda: call(place).status == 200)
    same([call(place, "gk_eve").status, call("/api/status", None).status, post("/api/noop", None).status], [404, 401, 401])
    fleet.kill()
    eventually(lambda: is_free(PORT))


if sys.argv[2].endswith(".py"):
    # The scenario of another feature.
    exec(Path(sys.argv[2]).read_text())
    sys.argv[2] = "scenario"

try:
    add_key("ada")
    Instance("chat", "a")
    insert("route", prefix="/chat", service="chat")
    globals()[sys.argv[2]]()
except BaseException:
    for child in children:
        print(*[line for line in child.log().splitlines() if not line.startswith("{")][-20:], sep="\n")
    raise
finally:
    Echo.released.set()
    for child in children:
        child.kill()
        child.wait()
    with contextlib.suppress(OSError):
        for master in re.findall(r"(\d+) +master", haproxy("show proc")):
            os.kill(int(master), signal.SIGKILL)
    shutil.rmtree(HOME)
