"""Tests the Helm chart: first with one role, and then with separate roles, under load and with own workers."""
import base64
import json
import os
import re
import tempfile
import uuid

from .kubernetes import CONFIGS, TIMEOUT, Kubernetes
from .rolling import NEW, OLD, roll_under_load
from .system import Failure, background, say, wait_until

CHART = str(CONFIGS / "helm")
VERSION = re.search(r"\nappVersion: (.+)", (CONFIGS / "helm/Chart.yaml").read_text())[1]
IMAGE = dict(zip(("repository", "tag"), os.environ.get("GAIA_IMAGE", f"gaia-fleet:{VERSION}").rsplit(":", 1)))
WAIT = ["--wait", "--timeout=280s"]

# A pull worker that completes one job after the other, and has no heartbeat.
PULL_WORKER = r"""
post() { curl --silent --show-error --fail --oauth2-bearer "$GAIA_TOKEN" --json "$2" "$GAIA_URL/v1/workers$1"; }
member() { grep --only-matching --perl-regexp "\"$1\" *: *\K[^,}]+" <<<"$2" | head -n 1; }
trap exit TERM
me=$(post "" "{\"name\": \"$HOSTNAME\", \"host\": \"$HOSTNAME\", \"types\": [{\"name\": \"video.cut.v1\"}]}") || exit
worker=/$(member worker "$me") epoch="\"epoch\": $(member epoch "$me")"
: >/tmp/ready
while post "$worker/renew" "{$epoch}" >/dev/null; do
    claim=$(post "$worker/claim?wait=2" "{$epoch, \"request\": \"$RANDOM-$RANDOM\"}")
    id=$(member id "$claim")
    [[ -z $id ]] || post "$worker/complete" "{$epoch, \"jobs\": [{\"id\": $id, \"token\": $(member token "$claim")}]}"
done
"""
PULL = {
    "kind": "pull", "image": IMAGE, "subsystems": ["video"], "command": ["bash", "-c", PULL_WORKER],
    "readinessProbe": {"exec": {"command": ["cat", "/tmp/ready"]}, "periodSeconds": 2, "timeoutSeconds": 10},
}
SCALING = {"minReplicas": 1, "maxReplicas": 3, "jobsPerReplica": 8}

# With separate roles, all pods reach the database only through a sidecar, as with a cloud's SQL proxy. So the migration fails if the
# sidecar starts late, and a drain fails if it stops early.
PROXY = """
global
    maxconn 200
listen database
    bind :6432
    timeout connect 30s
    timeout client 1h
    timeout server 1h
    server postgres postgres.gaia.svc:5432
"""
CONTAINER = {"image": "{repository}:{tag}".format(**IMAGE), "volumeMounts": [{"name": "shared", "mountPath": "/shared"}]}
SIDECAR = CONTAINER | {
    "name": "proxy", "command": ["bash", "-c", 'echo "$0" >/shared/proxy.cfg && exec tini -- haproxy -db -f /shared/proxy.cfg', PROXY],
    "startupProbe": {"tcpSocket": {"port": 6432}, "periodSeconds": 1, "failureThreshold": 120},
}
# It succeeds only if the sidecar runs, and if it has no token for Kubernetes.
INIT = CONTAINER | {"name": "wait", "command": ["bash", "-c", ": </dev/tcp/127.0.0.1/6432 && [[ ! -e /var/run/secrets ]]"]}
PLATFORM = {
    "sidecars": [SIDECAR], "initContainers": [INIT], "volumes": [{"name": "shared", "emptyDir": {}}],
    "serviceAccount": {"create": True, "annotations": {"example.com/identity": "fleet"}},
    "topologySpreadConstraints": [{"maxSkew": 1, "topologyKey": "kubernetes.io/os", "whenUnsatisfiable": "DoNotSchedule"}],
    "podLabels": {"mesh": False}, "podAnnotations": {"example.com/port": 9464},
}
NOTE = "it's \"$HOME\" and $(PATH)"


def servers(role: str, user: str, database: str = "gaia", host: str = "postgres.gaia.svc", mode: str = "verify-full") -> dict:
    ca = "/etc/gaia/ca.pem"
    return {
        "database": {"url": f"postgres://{role}@{host}/{database}?sslmode={mode}&sslrootcert={ca}"},
        "amqp": {"url": f"amqps://{user}@rabbitmq.gaia.svc:5671/{database}?cacertfile={ca}"},
    }


def separate(role: str, user: str) -> dict:
    values = servers(f"gaia_{role}", f"gaia-{user}", host="127.0.0.1:6432", mode="verify-ca")
    values["database"]["password"] = {"name": "servers", "key": f"database-{role}"}
    values["amqp"]["password"] = {"name": "servers", "key": f"amqp-{user}"}
    return values


COMMON = {"image": IMAGE, "secretFiles": {"ca.pem": {"name": "servers", "key": "ca.pem"}}}
SMALLEST = COMMON | servers("small", "small", "small")


def expect(holds: bool, flaw: str) -> None:
    if not holds:
        raise Failure(flaw)


def expect_failure(words: str, action) -> None:
    try:
        action()
    except Failure as failure:
        return expect(words in str(failure), f"'{words}' is not in the error: {failure}")
    raise Failure(f"Helm has accepted what it must refuse with '{words}'")


def render(system: Kubernetes, values: dict) -> str:
    return system.helm("template", "gaia", CHART, "--values=-", values=SMALLEST | values)


def install(system: Kubernetes, values: dict) -> None:
    system.helm("upgrade", "--install", "gaia", CHART, "--values=-", *WAIT, values=values)


def tokens(system: Kubernetes) -> dict[str, str]:
    secrets = json.loads(system.run("get", "secrets", "--output=json"))["items"]
    return {each["metadata"]["name"]: base64.b64decode(each["data"]["token"]).decode() for each in secrets if "token" in each["data"]}


def curl(system: Kubernetes, token: str, *arguments: str) -> str:
    """Sends a request from a dispatcher's pod."""
    command = ["curl", "--silent", "--show-error", "--fail-with-body", "--header", "@-", *arguments]
    return system.inside("dispatcher", *command, input=f"Authorization: Bearer {token}")


def run_job(system: Kubernetes, job_type: str) -> None:
    job = json.dumps({"type": job_type, "key": uuid.uuid4().hex, "payload": {}})
    answer = curl(system, tokens(system)["gaia-first-token"], "--json", job, "http://gaia-web.gaia.svc:8080/v1/jobs?wait=60")
    expect('"succeeded"' in answer, f"a job of {job_type} did not succeed: {answer}")


def uninstall(system: Kubernetes) -> None:
    # With this cascade, a deployment outlives its pods. Helm 4's own --wait can end before that, or miss a deletion and time out.
    system.helm("uninstall", "gaia", "--cascade=foreground")
    kinds = "deployments,services,ingresses,hpa,pdb,serviceaccounts,roles,rolebindings"
    selector = "--selector=app.kubernetes.io/instance=gaia"
    wait_until("the removal of the fleet", lambda: not system.run("get", kinds, selector, "--output=name"), 240)


def check_refusals(system: Kubernetes) -> None:
    for words, values in [
        ("replikas", {"web": {"replikas": 1}}),
        ("/defaults/replicas", {"defaults": {"replicas": 1}}),
        ("/database/url", {"database": {"url": ""}}),
        ("amqp.url contains a password", {"amqp": {"url": "amqp://gaia:secret@broker/"}}),
        ("/settings/http/listen", {"settings": {"http": {"listen": 80}}}),
        ("/web/env/0/name", {"web": {"env": [{"name": "GAIA_AMQP_URL", "value": "amqp://other/"}]}}),
        ("/workers/builtin/args", {"workers": {"builtin": {"args": ["web"]}}}),
        ("'image'", {"workers": {"own": {"kind": "swift", "subsystems": ["own"]}}}),
        ("/workers/own/settings", {"workers": {"own": PULL | {"settings": {}}}}),
        ("/workers/own/replicas", {"workers": {"own": PULL | {"replicas": 1, "autoscaling": SCALING}}}),
        ("minReplicas", {"workers": {"own": PULL | {"autoscaling": SCALING | {"minReplicas": 0}}}}),
        ("maxReplicas", {"workers": {"own": PULL | {"autoscaling": SCALING | {"minReplicas": 4}}}}),
        ("global", {"global": {"imageRegistry": "registry.example"}}),
        ("monitoring.labels", {"monitoring": {"labels": {"release": "prometheus"}}}),
    ]:
        expect_failure(words, lambda values=values: render(system, values))
    say("Helm refuses wrong values, and those that would have no effect")


def check_custom_resources(system: Kubernetes) -> None:
    """The cluster has no operators, so this uses models that are generated from their schemas."""
    import yaml
    from cloudcoil.models.keda.v1alpha1 import ScaledObject
    from cloudcoil.models.prometheus_operator.v1 import PodMonitor, PrometheusRule

    scaling = SCALING | {"minReplicas": 0, "keda": {"prometheusURL": "http://prometheus:9090"}}
    text = render(system, {"monitoring": {"podMonitor": True, "rules": True}, "workers": {"own": PULL | {"autoscaling": scaling}}})
    documents = {each["kind"]: each for each in yaml.safe_load_all(text) if each}
    for model in (ScaledObject, PodMonitor, PrometheusRule):
        document = documents[model.__name__]
        # A model drops unknown fields and converts types, so the document must come back unchanged.
        again = model.model_validate(document).model_dump(mode="json", by_alias=True, exclude_unset=True)
        expect(again == document, f"the {model.__name__} does not match its schema")
    files = [yaml.safe_load((CONFIGS / "prometheus" / name).read_text()) for name in ("alerts.yml", "autoscaling.yml")]
    expect(documents["PrometheusRule"]["spec"]["groups"] == files[0]["groups"] + files[1]["groups"], "the chart has other rules")
    say("the resources for KEDA and the Prometheus Operator match their schemas")


def set_password(system: Kubernetes, password: str) -> None:
    """Changes the password of the smallest fleet in both servers and in its Secret."""
    system.sql("postgres", f"alter role small password '{password}'")
    system.inside("rabbitmq", "rabbitmqctl", "change_password", "small", password)
    secret = {"stringData": {"database-password": password, "amqp-password": password}}
    system.run("patch", "secret", "gaia", "--patch", json.dumps(secret))


def check_smallest(system: Kubernetes) -> None:
    system.sql("postgres", "create role small login")
    system.sql("postgres", "create database small owner small")
    for command in ("add_vhost small", "add_user small none", "set_permissions --vhost small small .* .* .*"):
        system.inside("rabbitmq", "rabbitmqctl", *command.split())
    system.run("create", "secret", "generic", "gaia")
    set_password(system, uuid.uuid4().hex)
    install(system, SMALLEST)
    run_job(system, "gaia.noop.v1")
    expect("gaia_dispatcher_leads" in curl(system, tokens(system)["gaia-metrics-token"], "localhost:9464/metrics"), "no metrics")
    say("with two URLs, the first token runs a job")

    pods = system.ready("worker")
    expect_failure("log.levl", lambda: install(system, SMALLEST | {"settings": {"log": {"levl": "debug"}}}))
    expect(system.ready("worker") == pods, "a failed upgrade has replaced workers")
    say("a misspelt setting stops an upgrade before it changes a pod")

    system.run("create", "serviceaccount", "theirs")
    theirs = {"migration": {"serviceAccount": {"create": True, "name": "theirs"}}}
    expect_failure("is not part of this release", lambda: install(system, SMALLEST | theirs))
    say("the migration's hook does not replace somebody else's service account")

    check_rotation(system)

    old = tokens(system)
    system.run("delete", "secret", "gaia-first-token")
    install(system, SMALLEST | {"migration": {"serviceAccount": {"name": "theirs"}}})
    expect(tokens(system)["gaia-first-token"] != old["gaia-first-token"], "the first token has not changed")
    run_job(system, "gaia.noop.v1")
    say("with an existing service account, an upgrade replaces a token whose Secret was deleted")
    check_without_hook(system)
    uninstall(system)


def check_without_hook(system: Kubernetes) -> None:
    def jobs() -> set[str]:
        return set(system.run("get", "jobs", "--output=name").split()) - {"job.batch/gaia-migration"}

    seen: set[str] = set()
    for team in ("a", "b"):
        install(system, SMALLEST | {"migration": {"hook": {"enabled": False}, "podLabels": {"team": team}}})
        wait_until("one new Job in place of the old one", lambda: len(now := jobs()) == 1 and not now & seen)
        seen |= jobs()
        system.run("wait", "--for=condition=complete", TIMEOUT, *jobs())
    install(system, SMALLEST | {"migration": {"enabled": False}})
    wait_until("the removal of the Job", lambda: not jobs())
    expect("gaia topology apply" in system.helm("get", "notes", "gaia"), "the notes do not say what to run")
    say("the migration runs as a plain Job in each upgrade, and can be turned off")


def check_rotation(system: Kubernetes) -> None:
    password = uuid.uuid4().hex
    set_password(system, password)
    pods = system.ready("dispatcher") + system.ready("web") + system.ready("worker")
    read = ["--", "cat", "/etc/gaia/amqp-password"]
    wait_until("the new password in all pods", lambda: all(system.run("exec", pod, *read) == password for pod in pods), 240)
    system.sql("postgres", "select pg_terminate_backend(pid) from pg_stat_activity where usename = 'small'")
    system.inside("rabbitmq", "rabbitmqctl", "close_all_user_connections", "small", "test")

    def job_succeeds() -> bool:
        try:
            run_job(system, "gaia.noop.v1")
        except Failure as failure:
            say(f"not yet: {str(failure)[-200:]}")
            return False
        return True

    wait_until("a job after the change of the passwords", job_succeeds)
    restarts = system.run("get", "pods", "--output=jsonpath={..restartCount}", "--selector=app.kubernetes.io/instance=gaia")
    expect(set(restarts.split()) == {"0"}, f"pods were restarted: {restarts}")
    say("the pods use new passwords without a restart")


def with_roles(release: str, **workers: dict) -> dict:
    builtin = {
        "replicas": 4,
        "settings": {"worker": {"release": release}, "file": {"roots": ["logs=/srv/files"]}},
        "volumes": [{"name": "files", "persistentVolumeClaim": {"claimName": "files"}}],
        "volumeMounts": [{"name": "files", "mountPath": "/srv/files"}],
    }
    return COMMON | separate("worker", "worker") | {
        "commonLabels": {"cost-center": 12345678},
        "commonAnnotations": {"example.com/note": NOTE},
        # The small request lets all pods fit on a node with two cores.
        "defaults": PLATFORM | {"resources": {"requests": {"cpu": "50m"}}},
        "bucket": {
            "url": "s3://gaia/data", "endpoint": "https://store.gaia.svc:8333", "caFile": "/etc/gaia/ca.pem",
            "accessKey": {"name": "store", "key": "access-key"}, "secretKey": {"name": "servers", "key": "store-secret"},
        },
        "migration": separate("owner", "admin") | {"hook": {"weight": -5}},
        "dispatcher": separate("dispatcher", "dispatcher"),
        "web": separate("web", "web") | {"ingress": {"host": "fleet.example", "className": "any", "tlsSecretName": "tls"}},
        "workers": {"builtin": builtin} | workers,
    }


def accounts(system: Kubernetes) -> set[str]:
    """The ids of the service accounts. If Helm created one again, the tokens of running pods would become invalid."""
    return set(system.run("get", "serviceaccounts", "--selector=cost-center", "--output=jsonpath={..uid}").split())


def check_platform(system: Kubernetes) -> None:
    kinds = "deployments,jobs,services,ingresses,pdb,serviceaccounts,secrets"
    found = json.loads(system.run("get", kinds, "--selector=cost-center=12345678", "--output=json"))["items"]
    names = {f"{each['kind']}/{each['metadata']['name']}" for each in found if each["metadata"]["annotations"]["example.com/note"] == NOTE}
    wanted = {"Job/gaia-migration", "Deployment/gaia-web", "ServiceAccount/gaia-web", "Secret/gaia-first-token", "Secret/gaia-metrics-token"}
    expect(wanted <= names, f"these lack the common label or annotation: {wanted - names}")
    components = set()
    for pod in json.loads(system.run("get", "pods", "--selector=cost-center=12345678,mesh=false", "--output=json"))["items"]:
        component, spec = pod["metadata"]["labels"]["app.kubernetes.io/component"], pod["spec"]
        components.add(component)
        expect(spec["serviceAccountName"] == f"gaia-{component}", f"{component} has another service account")
        expect([each["name"] for each in spec["initContainers"]] == ["proxy", "wait"], f"{component} has other containers")
        expect(component in spec["topologySpreadConstraints"][0]["labelSelector"]["matchLabels"].values(), f"{component} is not spread")
    expect(components == {"migration", "dispatcher", "web", "worker-builtin"}, f"only these pods have the labels: {components}")
    say("the migration and all Deployments have the sidecar, the init container, an account, the spread and the labels")


def check_upgrade(system: Kubernetes, jobs: int) -> None:
    def roll_others() -> None:
        system.run("rollout", "restart", "deployment/gaia-dispatcher", "deployment/gaia-web")
        system.await_deployments()
        say("the dispatchers and gaia web are replaced")

    with tempfile.NamedTemporaryFile("w") as values, system.forward_broker():
        json.dump(with_roles(NEW), values)
        values.flush()
        upgrade = [*system.helm_command, "upgrade", "gaia", CHART, "--values", values.name, "--wait", "--timeout=600s"]
        roll_under_load(system, jobs, lambda: background(upgrade, system.environment), before=roll_others)


def check_own_workers(system: Kubernetes) -> None:
    # The image has no other Swift service than gaia.
    swift = {"kind": "swift", "image": IMAGE, "args": ["worker"], "subsystems": ["network"], "replicas": 1}
    install(system, with_roles(NEW, video=PULL | {"autoscaling": SCALING}, own=swift))
    run_job(system, "video.cut.v1")
    say("one upgrade adds a pull worker with its subsystem and its token, and a Swift worker")
    texts = system.logs() + system.helm("get", "all", "gaia")
    expect("gaia-worker-video-token has a new token" in texts, "the log of the migration is missing")
    expect(not any(token in texts for token in tokens(system).values()), "a token is in a log or in Helm's history")


def check_rollback(system: Kubernetes) -> None:
    system.run("delete", "job", "gaia-migration")
    system.helm("rollback", "gaia", "1", *WAIT)
    system.run("wait", "--for=condition=complete", TIMEOUT, "job/gaia-migration")
    wait_until("only the old release", lambda: [each["release"] for each in system.status()["releases"]] == [OLD])
    run_job(system, "gaia.noop.v1")
    say("a rollback runs the migration, and brings the old workers back")


def kubernetes(system: Kubernetes, jobs: int) -> None:
    check_refusals(system)
    check_custom_resources(system)
    system.start_servers()
    check_smallest(system)

    # The Secrets of the smallest fleet are still there, but this database does not know their tokens.
    install(system, with_roles(OLD))
    run_job(system, "gaia.noop.v1")
    say("a fleet with separate roles runs a job")
    check_platform(system)
    first, first_accounts = tokens(system), accounts(system)
    check_upgrade(system, jobs)
    check_own_workers(system)
    check_rollback(system)
    expect(first.items() <= tokens(system).items(), "an upgrade or the rollback has changed a token")
    expect(len(first_accounts) == 3 and accounts(system) == first_accounts, "an upgrade or the rollback has replaced a service account")
    uninstall(system)
    say("the tokens and service accounts were kept, and helm uninstall removes the fleet")
